// identity-provider LISTEN_IP PORT REDIRECT_URI
//
// An OpenID Connect server for tests, with the client `flynn` and its secret `secret`. It asks for no password.
// The login name NAME+GROUP+GROUP gives the subject NAME, the address NAME@example.com and the claim `groups`.
// In place of the last group, one of the words in DEVIATIONS changes the claims as some providers do.

import { generateKeyPairSync, randomUUID } from "node:crypto";
import { text } from "node:stream/consumers";
import Provider from "oidc-provider";

const LIFETIME_SECONDS = 3600;

const DEVIATIONS: Record<string, object> = {
  // Authentik calls every address unverified.
  unverified: { email_verified: false },
  // Entra ID sends no such claim.
  undeclared: { email_verified: undefined },
  // Beyond 200 groups, Entra ID names a source to ask instead.
  overage: {
    groups: undefined,
    _claim_names: { groups: "src1" },
    _claim_sources: { src1: { endpoint: "https://graph.example.com/getMemberObjects" } },
  },
};

// The library's own pages load a font from the internet, and use the whole login name as the subject.
const LOGIN_PAGE = `<!doctype html><html lang="en"><title>Identity provider</title>
<form method="post"><label>Login name <input name="login"></label><button>Sign in</button></form>`;

const [address, port, redirectUri] = process.argv.slice(2);
if (!address || !port || !redirectUri) {
  console.error("usage: identity-provider LISTEN_IP PORT REDIRECT_URI");
  process.exit(2);
}

// The library prints notices with console.info, but callers expect only `ready` on stdout.
console.info = console.error;

const groupsByName = new Map<string, string[]>();
const { privateKey } = generateKeyPairSync("rsa", { modulusLength: 2048 });

const provider = new Provider(`http://${address}:${port}`, {
  clients: [
    {
      client_id: "flynn",
      client_secret: "secret",
      redirect_uris: [redirectUri],
      token_endpoint_auth_method: "client_secret_basic",
    },
  ],
  pkce: { required: () => true },
  jwks: { keys: [privateKey.export({ format: "jwk" })] },
  cookies: { keys: [randomUUID()] },
  features: { devInteractions: { enabled: false } },
  ttl: Object.fromEntries(
    ["AccessToken", "Grant", "IdToken", "Interaction", "Session"].map((kind) => [kind, LIFETIME_SECONDS]),
  ),
  claims: { openid: ["sub", "groups"], email: ["email", "email_verified"], profile: ["name"], groups: ["groups"] },
  // Puts the claims into the ID token too, as most providers do.
  conformIdTokenClaims: false,
  findAccount: (_context, name) => ({
    accountId: name,
    claims: () => {
      const groups = groupsByName.get(name) ?? [];
      const deviation = DEVIATIONS[groups.at(-1) ?? ""];
      return { sub: name, name, email: `${name}@example.com`, email_verified: true, groups, ...deviation };
    },
  }),
});

provider.use(async (context, next) => {
  if (!context.path.startsWith("/interaction/")) {
    await next();
    return;
  }
  if (context.method === "GET") {
    context.body = LOGIN_PAGE;
    return;
  }

  const form = new URLSearchParams(await text(context.req));
  const [accountId = "", ...groups] = (form.get("login") ?? "").split("+");
  groupsByName.set(accountId, groups);

  const grant = new provider.Grant({ accountId, clientId: "flynn" });
  grant.addOIDCScope("openid email profile groups");
  const result = { login: { accountId }, consent: { grantId: await grant.save() } };
  context.redirect(await provider.interactionResult(context.req, context.res, result));
});

provider.on("authorization.error", (_context, error) => console.error(error));
provider.on("grant.error", (_context, error) => console.error(error));
provider.on("server_error", (_context, error) => console.error(error));
provider.listen(Number(port), address, () => console.log("ready"));
