// Converts the values that `JSON.stringify` would lose in silence, or warns of them.

/** Their contents cannot be listed, or not without using them up. */
const OPAQUE = /^(Weak(Map|Set|Ref)|Promise|Blob|File|Request|Response|(Async)?Generator|.*Iterator|.*Stream)$/;

/** Returns a value that JSON can hold, and adds a warning for each part that it cannot. */
export function toJson(value: unknown, path: string, warnings: Set<string>, ancestors: unknown[] = []): unknown {
  const lose = (what: string) => warnings.add(`\`${path}\` is ${what}, so its value is not recorded`);
  if (typeof value === "function" || typeof value === "symbol") {
    lose(`a ${typeof value}`);
    return undefined;
  }
  if (typeof value !== "object" || value === null) return value;
  if (ancestors.includes(value)) throw new TypeError(`\`${path}\` contains itself`);
  const convert = (member: unknown, suffix = "") => toJson(member, path + suffix, warnings, [...ancestors, value]);

  // Unlike `instanceof`, the tag also knows the values of another realm, such as a test runner's.
  const tag = Object.prototype.toString.call(value).slice("[object ".length, -1);
  if (tag === "Date" && Number.isNaN(value.valueOf())) {
    lose("an invalid Date");
    return null;
  }
  if ("toJSON" in value && typeof value.toJSON === "function") {
    const json: unknown = value.toJSON();
    if (json !== value) return convert(json);
  }
  if (OPAQUE.test(tag)) {
    lose(`of the type ${tag}`);
    return {};
  }

  const opened = open(value, tag);
  if (typeof opened !== "object") return opened;
  if (Array.isArray(opened)) return opened.map((item) => convert(item, "[]"));

  const members = Object.entries(opened);
  const prototype = Object.getPrototypeOf(opened);
  const isInstance = prototype !== null && Object.getPrototypeOf(prototype) !== null;
  if (isInstance && members.length === 0) lose("an object without public properties");
  return Object.fromEntries(members.map(([name, member]) => [name, convert(member, `.${name}`)]));
}

/** Converts the outermost level of a built-in type. `Headers` stay closed, since they hold credentials. */
function open(value: object, tag: string): object | string {
  switch (tag) {
    case "Map":
      return byName([...(value as Map<unknown, unknown>)]);
    case "Set":
      return [...(value as Set<unknown>)];
    case "Error":
      return { ...value, name: (value as Error).name, message: (value as Error).message };
    case "RegExp":
      return String(value);
    case "BigInt":
    case "Boolean":
    case "Number":
    case "String":
      return value.valueOf();
    default:
      return ArrayBuffer.isView(value) && tag !== "DataView" ? [...(value as Uint8Array)] : value;
  }
}

/** Keeps the pairs if their keys would not survive as names. */
function byName(pairs: [unknown, unknown][]): object {
  if (!pairs.every(([key]) => typeof key === "string" || typeof key === "number")) return pairs;
  const named = Object.fromEntries(pairs);
  return Object.keys(named).length === pairs.length ? named : pairs;
}
