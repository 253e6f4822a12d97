import assert from "node:assert/strict";
import { browserTest } from "../../harness/chromium.ts";
import { rootPath, startDeno, tempFolder } from "../../harness/processes.ts";

browserTest(
  "a plain web page calls and streams, and the same page on another site cannot",
  async (browser) => {
    await using folder = await tempFolder();
    await using example = startDeno(["run", "-A", `${rootPath}examples/web_page/main.ts`], {
      cwd: folder.path,
      patienceMs: 120_000,
    });
    const address = await example.line("its address", (it) => /^open (\S+);/.exec(it)?.[1]);
    const page = await browser.newPage();
    page.setDefaultTimeout(120_000);
    const errors: Error[] = [];
    page.on("pageerror", (it) => errors.push(it));
    const greet = async (name: string, answer: RegExp) => {
      await page.getByLabel("Name").fill(name);
      await page.getByRole("button").click();
      await page.getByText(answer).waitFor();
    };

    await page.goto(address);
    const first = await page.locator("time", { hasText: /^\d{4}-/ }).innerText();
    await page.locator("time", { hasNotText: first }).waitFor();
    await greet("Ada", /Hello, Ada/);
    await greet("A", /2 letters at least/);
    assert.deepEqual(errors, []);

    await page.goto(address.replace("127.0.0.1", "localhost"));
    await greet("Ada", /Failed to fetch/);
  },
);
