import { join } from "node:path";
import axe from "axe-core";
import type { Locator, Page } from "playwright-core";

/** A browser tab that checks the dashboard's pages for accessibility, script errors and violations of the CSP. */
export class Visit {
  readonly page: Page;
  readonly #problems: string[] = [];

  constructor(page: Page) {
    this.page = page;
    page.on("pageerror", (error) => this.#problems.push(error.message));
    page.on("console", (message) => {
      if (/Content.Security.Policy/i.test(message.text())) this.#problems.push(message.text());
    });
  }

  button(name: string | RegExp): Locator {
    return this.page.getByRole("button", { name, exact: true });
  }

  field(label: string | RegExp): Locator {
    return this.page.getByRole("textbox", { name: label, exact: true });
  }

  /** Returns the text beside a copy button. */
  copyBlock(name: string): Locator {
    return this.page.getByRole("group", { name }).getByRole("code");
  }

  /** Waits for an element. Fails at once, with the page's message, if the page shows an error. */
  async waitFor(element: Locator): Promise<void> {
    const alert = this.page.getByRole("alert").or(this.page.locator(".field-error")).first();
    await element.or(alert).first().waitFor();
    if (await alert.isVisible()) throw new Error(await alert.innerText());
  }

  /** Waits for an element, then checks the page and takes the screenshot `name`. */
  async check(name: string, element: Locator): Promise<void> {
    await this.waitFor(element);
    await this.screenshot(name);

    // The CSP would refuse a script tag. React Aria's announcements outlive the buttons that they name.
    await this.page.evaluate(axe.source);
    const { violations } = await this.page.evaluate<axe.AxeResults>("axe.run({ exclude: '[data-live-announcer]' })");
    for (const { id, help, nodes } of violations) {
      this.#problems.push(`${id}: ${help}: ${nodes.map((node) => node.html).join(" ")}`);
    }
    if (this.#problems.length > 0) throw new Error(`page ${name} has problems:\n${this.#problems.join("\n")}`);
  }

  async screenshot(name: string): Promise<void> {
    const folder = process.env.SCREENSHOTS;
    if (folder) await this.page.screenshot({ path: join(folder, `${name}.png`), fullPage: true });
  }
}
