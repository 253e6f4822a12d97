import assert from "node:assert/strict";
import { browserTest } from "../../harness/chromium.ts";
import { rootPath, startDeno, tempFolder } from "../../harness/processes.ts";
import { patienceMs } from "../../harness/wait.ts";

const names = ["Ada", "Bob"];
const texts = Array.from({ length: 40 }, (_, at) => `<img src=x> <b>${at}</b>`);

browserTest("two pages chat through a kill -9 of the room's owner and gateway", async (browser) => {
  await using folder = await tempFolder();
  await using example = startDeno(["run", "-A", `${rootPath}examples/chat/main.ts`], {
    cwd: folder.path,
    env: { TMPDIR: folder.path },
  });
  const address = await example.line("its address", (it) => /^open (\S+)/.exec(it)?.[1]);
  const pids = new Map(example.stdout.flatMap((it) => {
    const match = /^started (\w+);.* (\d+)$/.exec(it);
    return match === null ? [] : [[match[1], Number(match[2])]];
  }));
  const pages = await Promise.all(names.map(() => browser.newPage()));
  const errors: Error[] = [];
  for (const page of pages) page.on("pageerror", (it) => errors.push(it));
  for (const page of pages) page.setDefaultTimeout(patienceMs);
  const line = (at: number, page = pages[0]) => page.locator("p").nth(at).innerText();

  await pages[0].goto(address);
  await pages[0].getByLabel("Message").fill("Hello");
  await pages[0].getByRole("button").click();
  const [, owner] = /^#1 \(on (\w+)\) Ada: Hello$/.exec(await line(0))!;
  const gateways = [owner, [...pids.keys()].find((it) => it !== owner)];
  for (const [at, page] of pages.entries()) {
    await page.goto(`${address}?gateway=${gateways[at]}`);
    await page.getByLabel("Name").fill(names[at]);
    await line(0, page);
  }

  // Each page queues its messages at once, so that the kill meets calls in flight.
  const send = (batch: string[]) =>
    Promise.all(pages.map((page) =>
      page.evaluate(`for (const text of ${JSON.stringify(batch)}) {
        document.forms[0].elements[1].value = text;
        document.forms[0].requestSubmit();
      }`)
    ));
  await send(texts.slice(0, 30));
  await line(2);
  Deno.kill(pids.get(owner)!, "SIGKILL");
  await send(texts.slice(30));

  for (const page of pages) await line(names.length * texts.length, page);
  const [seen, other] = await Promise.all(pages.map((it) => it.locator("p").allInnerTexts()));
  assert.deepEqual(seen, other);
  const messages = seen.map((it) => /^#(\d+) \(on (\w+)\) (\w+): (.*)$/.exec(it)!);
  assert.deepEqual(messages.map((it) => Number(it[1])), seen.map((_, at) => at + 1));
  for (const name of names) {
    assert.deepEqual(messages.slice(1).filter((it) => it[3] === name).map((it) => it[4]), texts);
  }
  assert.notEqual(messages.at(-1)![2], owner);
  for (const page of pages) {
    assert.equal(await page.locator("img, b").count(), 0);
    assert.equal(await page.locator("output").innerText(), "");
  }
  assert.deepEqual(errors, []);

  example.signal("SIGTERM");
  assert.equal((await example.ended()).code, 0, example.stderr.join("\n"));
  assert.deepEqual(Array.from(Deno.readDirSync(folder.path)), []);
});
