import { readFileSync } from "node:fs";
import { join } from "node:path";
import type axe from "axe-core";
import type { Locator, Page } from "playwright-core";

export const DESKTOP = { width: 1360, height: 860 };
const PHONE = { width: 375, height: 740 };

/** Every new page parses this, so it is the minified build. */
const AXE_SOURCE = readFileSync(new URL(import.meta.resolve("axe-core/axe.min.js")), "utf8");

/** A browser tab that checks the dashboard's pages for accessibility, script errors and violations of the CSP. */
export class Visit {
  readonly page: Page;
  readonly dialog: Locator;
  readonly #problems: string[] = [];

  constructor(page: Page) {
    this.page = page;
    this.dialog = page.getByRole("dialog");
    page.on("pageerror", (error) => this.#problems.push(error.message));
    page.on("console", (message) => {
      if (/Content.Security.Policy/i.test(message.text())) this.#problems.push(message.text());
    });
  }

  /** Counts every error in the console as a problem, which includes each failed request. */
  forbidConsoleErrors(): void {
    this.page.on("console", (message) => {
      if (message.type() === "error") this.#problems.push(`${message.text()} (${message.location().url})`);
    });
  }

  button(name: string | RegExp): Locator {
    return this.page.getByRole("button", { name, exact: true });
  }

  link(name: string | RegExp): Locator {
    return this.page.getByRole("link", { name, exact: true });
  }

  heading(name: string | RegExp): Locator {
    return this.page.getByRole("heading", { name, exact: true });
  }

  field(label: string | RegExp): Locator {
    return this.page.getByRole("textbox", { name: label, exact: true });
  }

  row(text: string | RegExp): Locator {
    return this.page.getByRole("row").filter({ hasText: text });
  }

  banner(title: string | RegExp): Locator {
    return this.page.locator(".banner").filter({ has: this.page.locator("strong").filter({ hasText: title }) });
  }

  /** Returns the text beside a copy button. */
  copyBlock(name: string): Locator {
    return this.page.getByRole("group", { name }).getByRole("code");
  }

  /** Follows links, one after the other, and waits for each page. */
  async follow(...names: (string | RegExp)[]): Promise<void> {
    for (const name of names) {
      const link = this.link(name).first();
      const target = new URL((await link.getAttribute("href")) ?? "", this.page.url());
      await link.click();
      await this.page.waitForURL(target.href);
      await this.page.locator(`main[data-path="${target.pathname}"]`).waitFor();
    }
  }

  /** Calls the API with this tab's login, to prepare a step or to check its effect. */
  async call<Body>(method: string, path: string, body?: object): Promise<Body> {
    const init = {
      method,
      headers: { Accept: "application/json", "Content-Type": "application/json" },
      body: JSON.stringify(body),
    };
    const { isOk, text } = await this.page.evaluate(
      async ({ url, init }) => {
        const response = await fetch(url, init);
        return { isOk: response.ok, text: await response.text() };
      },
      { url: `/api${path}`, init },
    );

    if (!isOk) throw new Error(`${method} ${path} failed: ${text}`);
    return JSON.parse(text || "null") as Body;
  }

  /** Submits the open dialog, and waits until it shows a refusal with this text. */
  async submitAndBeRefused(text: string): Promise<void> {
    await this.dialog.locator("[type=submit]").click();
    const refusal = await this.dialog.getByRole("alert").innerText();
    if (!refusal.includes(text)) throw new Error(`expected a refusal with "${text}", but got: ${refusal}`);
  }

  /** Submits the open dialog, and waits until its action has succeeded. */
  async submit(): Promise<void> {
    await this.dialog.locator("[type=submit]").click();
    await this.waitFor(this.page.locator("body:not(:has([role=dialog] form))"));
  }

  /** Waits for an element. Fails at once, with the page's message, if the page shows an error. */
  async waitFor(element: Locator): Promise<void> {
    const alert = this.page.getByRole("alert").or(this.page.locator(".field-error")).first();
    await element.or(alert).first().waitFor();
    if (await alert.isVisible()) throw new Error(await alert.innerText());
  }

  async waitUntilLoaded(): Promise<void> {
    await this.waitFor(this.page.locator("main:has(h1):not(:has(.skeleton))"));
  }

  /** Waits for an element, then checks the page and takes the screenshot `name`. */
  async check(name: string, element: Locator): Promise<void> {
    await this.waitFor(element);
    await this.screenshot(name);
    await this.#runAxe({});
    this.assertNoProblems(name);
  }

  /** Checks the page in both themes and on a phone. */
  async checkEveryLook(name: string): Promise<void> {
    await this.inEveryLook(async (look) => {
      await this.screenshot(`${name}-${look}`);
      // The themes differ only in their colours.
      await this.#runAxe(look === "dark" ? { runOnly: ["color-contrast", "link-in-text-block"] } : {});

      const overflow = await this.page.evaluate(() => document.documentElement.scrollWidth - innerWidth);
      if (overflow > 0) this.#problems.push(`the page is ${overflow} pixels too wide`);
      this.assertNoProblems(`${name} (${look})`);
    });
  }

  async inEveryLook(inspect: (look: "light" | "dark" | "phone") => Promise<void>): Promise<void> {
    await this.waitUntilLoaded();
    await this.page.mouse.move(0, 0);

    for (const look of ["phone", "dark", "light"] as const) {
      const colorScheme = look === "dark" ? "dark" : "light";
      await this.page.setViewportSize(look === "phone" ? PHONE : DESKTOP);
      await this.page.emulateMedia({ colorScheme });
      await this.page.locator(`html[data-theme=${colorScheme}]`).waitFor();
      await this.page.evaluate(
        () => new Promise((resolve) => requestAnimationFrame(() => requestAnimationFrame(resolve))),
      );
      await inspect(look);
    }
  }

  assertNoProblems(name: string): void {
    if (this.#problems.length > 0)
      throw new Error(`page ${name} has problems:\n${this.#problems.splice(0).join("\n")}`);
  }

  async screenshot(name: string): Promise<void> {
    const folder = process.env.SCREENSHOTS;
    if (folder) await this.page.screenshot({ path: join(folder, `${name}.png`), fullPage: true });
  }

  async #runAxe(options: axe.RunOptions): Promise<void> {
    // The CSP would refuse a script tag.
    if (!(await this.page.evaluate(() => "axe" in window))) await this.page.evaluate(AXE_SOURCE);

    // React Aria's announcements outlive the buttons that they name, and its tooltips are outside of all landmarks.
    const parameters = [
      { exclude: "[data-live-announcer], [role=tooltip]" },
      { ...options, resultTypes: ["violations"] },
    ];
    const violations = await this.page.evaluate<axe.Result[]>(
      `axe.run(...${JSON.stringify(parameters)}).then((results) => results.violations)`,
    );
    for (const { id, help, nodes } of violations) {
      this.#problems.push(`${id}: ${help}: ${nodes.map((node) => node.html).join(" ")}`);
    }
  }
}
