// The steps of `browser`. Each returns the text to print.

import { TOTP } from "otpauth";

import type { Visit } from "./visit.ts";

const TOTP_PERIOD_MS = 30_000;

/** Opens a page without a session at the dashboard or at the identity provider. */
async function openLoggedOut(visit: Visit, url: string): Promise<void> {
  await visit.page.context().clearCookies();
  await visit.page.goto(url);
}

async function loginCommand(visit: Visit): Promise<string> {
  await visit.check("apps", visit.heading("Apps"));
  await visit.link("Command line").click();

  const command = visit.copyBlock("Login command");
  await visit.check("client", command);
  return command.innerText();
}

export async function accept(visit: Visit, url: string, email: string, password: string): Promise<string> {
  await openLoggedOut(visit, url);
  const submit = visit.button(/Create account|Set password/);
  await visit.check("invitation", submit);

  const address = visit.field("E-mail address");
  if (await address.isEditable()) await address.fill(email);
  const invited = await address.inputValue();
  if (invited !== email) throw new Error(`the invitation is for ${invited}, not for ${email}`);

  if (await visit.field("Name").isVisible()) await visit.field("Name").fill(email.replace(/@.*/, ""));
  await visit.field(/password/i).fill(password);
  await submit.click();
  return loginCommand(visit);
}

export async function login(
  visit: Visit,
  url: string,
  email: string,
  password: string,
  secret?: string,
): Promise<string> {
  await openLoggedOut(visit, url);
  await visit.check("login", visit.button("Log in"));
  await visit.field("E-mail address").fill(email);
  await visit.field("Password").fill(password);
  await visit.button("Log in").click();

  const code = visit.field("6-digit code");
  const loggedIn = visit.button(/Log out|Log in the command-line client/);
  await visit.waitFor(code.or(loggedIn));
  if (await code.isVisible()) {
    if (!secret) throw new Error("the login asks for a code, but TOTP_SECRET is missing");
    await visit.check("login-code", code);
    // The server refuses used codes, and `enable-totp` may have used the present one.
    await code.fill(new TOTP({ secret }).generate({ timestamp: Date.now() + TOTP_PERIOD_MS }));
    await visit.button("Log in").click();
  } else if (secret) {
    throw new Error("the login did not ask for a code");
  }

  await visit.check("logged-in", loggedIn);
  return "";
}

export async function enableTotp(visit: Visit, url: string, password: string): Promise<string> {
  await visit.page.goto(new URL("/account", url).href);
  await visit.check("account", visit.button("Set up second factor"));
  await visit.button("Set up second factor").click();
  await visit.field("Password").fill(password);
  await visit.button("Continue").click();

  await visit.check("totp-setup", visit.copyBlock("Setup key"));
  const secret = await visit.copyBlock("Setup key").innerText();
  await visit.field("6-digit code").fill(new TOTP({ secret }).generate());
  await visit.button("Turn on").click();

  await visit.waitFor(visit.button("Turn off second factor"));
  await visit.check("totp-on", visit.copyBlock("New recovery codes"));
  return secret;
}

async function signInAtProvider(visit: Visit, loginName: string): Promise<void> {
  await visit.waitFor(visit.field("Login name"));
  await visit.field("Login name").fill(loginName);
  await visit.button("Sign in").click();
}

export async function connectSso(visit: Visit, url: string, password: string, loginName: string): Promise<string> {
  await visit.page.goto(new URL("/account", url).href);
  await visit.button("Connect single sign-on").click();
  await visit.field("Password").fill(password);
  await visit.button("Continue to the provider").click();

  await signInAtProvider(visit, loginName);
  await visit.check("sso-connected", visit.button("Disconnect single sign-on"));
  return "";
}

export async function disconnectSso(visit: Visit, url: string, password: string): Promise<string> {
  await visit.page.goto(new URL("/account", url).href);
  await visit.button("Disconnect single sign-on").click();
  await visit.field("Password").fill(password);
  await visit.button("Disconnect").click();

  await visit.check("sso-disconnected", visit.button("Connect single sign-on"));
  return "";
}

export async function sso(visit: Visit, url: string, loginName: string): Promise<string> {
  await openLoggedOut(visit, url);
  const start = visit.button("Continue with single sign-on");
  await visit.check("sso", start);
  await start.click();

  await signInAtProvider(visit, loginName);
  return loginCommand(visit);
}

export async function authorize(visit: Visit, url: string): Promise<string> {
  await visit.page.goto(url);
  const consent = visit.button("Log in the command-line client");
  await visit.check("authorize", consent.or(visit.button("Log in")));
  if (!(await consent.isVisible())) throw new Error("the browser is not logged in");
  await consent.click();

  const code = visit.copyBlock("Login code");
  const otherSite = visit.page.locator("html:not(:has(#root))");
  await visit.waitFor(code.or(otherSite));
  if (visit.page.url().startsWith("chrome-error:")) throw new Error("cannot follow the redirect to the client");
  if (!(await code.isVisible())) return "";

  await visit.check("authorize-code", code);
  return code.innerText();
}
