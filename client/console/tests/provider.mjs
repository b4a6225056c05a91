// A test OIDC provider that accepts any account name and any password.
//   node provider.mjs DIR-WITH-NODE_MODULES PORT REDIRECT-URI
import { createRequire } from "node:module";
import { pathToFileURL } from "node:url";

const [folder, port, redirectUri] = process.argv.slice(2);
const modulePath = createRequire(`${folder}/`).resolve("oidc-provider");
const { Provider } = await import(pathToFileURL(modulePath));

const provider = new Provider(`http://127.0.0.1:${port}`, {
  claims: { email: ["email", "email_verified"] },
  clients: [{ client_id: "candor", client_secret: "a secret of the test", redirect_uris: [redirectUri] }],
  findAccount: (_, id) => ({
    accountId: id,
    claims: () => ({ sub: id, email: id, email_verified: true }),
  }),
});
provider.listen(Number(port), "127.0.0.1");
