// An action of the dashboard or the command line does once what was confirmed.
import assert from "node:assert/strict";
import { cli, FakeIo } from "../../../cli/fakes.ts";
import { browserTest } from "../../harness/chromium.ts";
import { clusterTest } from "../../harness/leaks.ts";
import { go, press, shows } from "./browser.ts";
import { token } from "./fixture.ts";
import { application } from "./operator.ts";

browserTest("a change of many reaches only those that were counted", async (browser) => {
  await using it = await application();
  await it.failJobs("early", 3);
  await it.startRuns("early", 2);
  const page = await it.open(browser, "queues?queue=mails&state=failed");
  await press(page, "Delete many");
  await shows(page, "Selected: 3 jobs.", "dialog");
  await it.failJobs("late", 5);
  await press(page, "Delete 3 jobs");
  await shows(page, "done with 3 jobs", ".notice");
  assert.equal((await it.queue.status()).counts.failed, 5);

  await go(page, "workflows?workflow=order&state=waiting");
  await press(page, "Cancel many");
  await shows(page, "Selected: 2 runs.", "dialog");
  await it.startRuns("late", 3);
  await press(page, "Cancel 2 runs");
  await shows(page, "done with 2 runs", ".notice");
  assert.equal((await it.run("late0").get()).state, "waiting");
});

clusterTest("a command changes only what its question has counted", async () => {
  await using it = await application();
  /** Answers yes, after `meanwhile` has run. */
  const confirmAfter = async (meanwhile: () => Promise<unknown>, ...args: string[]) => {
    const stdin = new ReadableStream({
      async pull(controller) {
        await meanwhile();
        controller.enqueue(new TextEncoder().encode("y\n"));
      },
    }, { highWaterMark: 0 });
    const io = Object.assign(new FakeIo(), { isInteractive: true, stdin });
    io.stderr.isTerminal = true;
    io.variables.MYCNET_TOKEN = token;
    const { out, err } = await cli([...args, "--admin", it.address], io);
    return err + out;
  };
  await it.failJobs("early", 3);
  assert.match(
    await confirmAfter(() => it.failJobs("late", 5), "queues", "delete", "mails", "--state=failed"),
    /Delete 3 failed jobs.*Deleted 3 failed jobs/s,
  );
  await it.startRuns("early", 2);
  assert.match(
    await confirmAfter(
      () => it.startRuns("b", 3),
      "workflows",
      "cancel",
      "order",
      "--state=waiting",
    ),
    /Cancel 2 waiting runs.*Cancelled 2 waiting runs/s,
  );
  await it.account("a1").write("early");
  const addOne = () => it.account("a2").write("late");
  assert.match(
    await confirmAfter(addOne, "sessions", "delete-many", "account", "--prefix=a"),
    /Delete 1 session/,
  );
  const { body } = await it.ask("/api/v1/sessions/account/keys");
  assert.deepEqual(body.sessions.map((it) => it.key), ["a2"]);
});

browserTest("a double click sends one request, and its answer is shown", async (browser) => {
  await using it = await application();
  await it.startRuns("run", 1);
  await it.failJobs("job", 1);
  const page = await it.open(browser, "queues");
  let answer = Promise.withResolvers<void>();
  await page.route("**/*", async (route) => {
    if (route.request().method() === "POST") await answer.promise;
    await route.continue();
  });
  /** Clicks twice at once, and once more while the answer is held back. */
  const clickOften = async (name: string) => {
    answer = Promise.withResolvers();
    const button = page.getByRole("button", { name, exact: true });
    await button.dblclick();
    const busy = page.locator("button[aria-busy=true]").first();
    await busy.waitFor();
    await button.click({ force: true });
    answer.resolve();
    await busy.waitFor({ state: "detached" });
  };
  await clickOften("Pause");
  await shows(page, "Paused the queue mails.", ".notice");
  assert.equal((await it.queue.status()).paused, true);

  await go(page, "workflows?workflow=order&id=run0");
  await page.getByLabel("Signal name").fill("go");
  await clickOften("Send");
  await shows(page, "Sent the signal.", ".notice");
  assert.equal((await it.run("run0").get()).signals.length, 1);

  await go(page, "services/till?method=charge");
  await clickOften("Call");
  await shows(page, "200 OK");
  assert.equal(it.calls.charge, 1);
});

browserTest("signing out ends the session, and no other", async (browser) => {
  await using it = await application();
  const pages = [await it.open(browser, ""), await it.open(browser, "")];
  const cookies = await Promise.all(pages.map(async (page) => {
    const [{ name, value }] = await page.context().cookies();
    return `${name}=${value}`;
  }));
  await press(pages[0], "Sign out");
  await shows(pages[0], "mycnet dashboard");
  const answers = await Promise.all(cookies.map((cookie) => it.ask("/api/v1/cluster", { cookie })));
  assert.deepEqual(answers.map((it) => it.status), [401, 200]);
});
