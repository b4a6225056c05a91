// A test OIDC provider that accepts any account name and any password.
//   node provider.mjs DIR-WITH-NODE_MODULES PORT REDIRECT-URI GROUPS-BY-ACCOUNT-AS-JSON
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const [folder, port, redirectUri, groups] = process.argv.slice(2);
const modulePath = createRequire(`${folder}/`).resolve("oidc-provider");
const { Provider } = await import(pathToFileURL(modulePath));

const provider = new Provider(`http://127.0.0.1:${port}`, {
  claims: { email: ["email", "email_verified"], groups: ["groups"] },
  clients: [{ client_id: "candor", client_secret: "a secret of the test", redirect_uris: [redirectUri] }],
  findAccount: (_, id) => ({
    accountId: id,
    claims: () => ({ sub: id, email: id, email_verified: true, groups: JSON.parse(groups)[id] }),
  }),
});
provider.listen(Number(port), "127.0.0.1");
