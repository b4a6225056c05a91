"""Prints `list.tsv`, the gateway's price list, from the installed package `genai-prices`."""

from __future__ import annotations

import datetime
import importlib
import importlib.metadata
import re
from collections.abc import Iterator
from decimal import Decimal
from typing import Any

PACKAGE = "genai-prices"
# DeepSeek is left out, because its prices depend on the time of day.
SECTIONS = ["anthropic", "aws", "azure", "google", "groq", "mistral", "openai", "x-ai"]
PRICES = ["input", "cache_read", "cache_write", "cache_write_1h", "output"]
COLUMNS = ["section", "since", "input_above", *PRICES, "prices_media", "names"]
SHAPES = {"equals": "{}", "starts_with": "{}*", "ends_with": "*{}", "contains": "*{}*"}
NOT_SPEECH = "^(?!.*-[tT][tT][sS](?:$|-))"


def of_regex(regex: str) -> list[str]:
    """Translates the few kinds of regular expression that the package uses."""
    if regex == NOT_SPEECH:
        return ["!*-tts&!*-tts-*"]
    if choice := re.search(r"\[([-@.]+)\]|\(\?:([^()]*)\)(\??)", regex):
        options = list(choice[1]) if choice[1] else choice[2].split("|") + [""] * len(choice[3])
        before, after = regex[: choice.start()], regex[choice.end() :]
        return [pattern for it in options for pattern in of_regex(before + it + after)]
    text = re.sub(r"\\d(?:\{(\d)\})?", lambda it: "#" * int(it[1] or 1), regex).replace("\\.", ".")
    text = text[1:] if text.startswith("^") else f"*{text}"
    text = text[:-1] if text.endswith("$") else f"{text}*"
    if re.search(r"[\\()\[\]|?+^$]", text):
        message = f"cannot translate {regex}"
        raise ValueError(message)
    return [text]


def patterns(clause: Any) -> list[str]:
    """Returns the alternatives of a rule that matches model names."""
    ((kind, value),) = vars(clause).items()
    if kind == "or_":
        return [pattern for part in value for pattern in patterns(part)]
    if kind == "and_":
        found = [""]
        for part in value:
            found = [f"{left}&{right}".lstrip("&") for left in found for right in patterns(part)]
        return found
    found = of_regex(value) if kind == "regex" else [SHAPES[kind].format(value.lower())]
    return [pattern for pattern in found if " " not in pattern]


def price_at(price: Any, input_above: int) -> str:
    """Formats a price per million tokens, for calls with more input than this."""
    if hasattr(price, "tiers"):
        reached = [tier.price for tier in price.tiers if tier.start <= input_above]
        price = [price.base, *reached][-1]
    return "-" if price is None else f"{Decimal(price).quantize(Decimal('1e-6')).normalize():f}"


def rows(model: Any) -> Iterator[list[str]]:
    """Yields the columns from `since` to `prices_media`. Later rows override earlier ones."""
    for period in model.prices if isinstance(model.prices, list) else [model]:
        constraint = getattr(period, "constraint", None)
        since = "-" if constraint is None else str(constraint.start_date)
        units = {unit: price for unit, price in vars(period.prices).items() if price is not None}
        if "input_mtok" not in units:
            continue
        prices = [units.get(f"{name}_mtok", 0 if name == "output" else None) for name in PRICES]
        media = "yes" if any(re.search("audio|image|video", unit) for unit in units) else "no"
        starts = {tier.start for price in prices for tier in getattr(price, "tiers", [])}
        for above in sorted({0, *starts}):
            yield [since, str(above), *(price_at(price, above) for price in prices), media]


def main() -> None:
    """Prints the list."""
    version = importlib.metadata.version(PACKAGE)
    print(f"# list-{datetime.datetime.now(datetime.UTC).date()}")
    print(f"# US dollars per million tokens, from {PACKAGE} {version}; see LICENSE beside this.")
    print(*COLUMNS, sep="\t")
    for provider in importlib.import_module("genai_prices.data").providers:
        for model in provider.models if provider.id in SECTIONS else []:
            for row in rows(model):
                print(provider.id, *row, " ".join(patterns(model.match)), sep="\t")


if __name__ == "__main__":
    main()
