// Jobs and runs in every state finish after an upgrade, a restore and a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { hasWork, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";
import {
  isRestored,
  optionsFor,
  unpackFixture,
  type Variant,
  variantsOf,
} from "./state_fixtures.ts";

/** A result names the program that ran each part, so work that ran again would show. */
const expected = {
  stored: {
    held: { paused: true, waiting: 2 },
    behind: { key: "ada", priority: "high", input: "behind" },
    failure: "declined",
    duplicateJob: true,
    duplicateRun: true,
  },
  jobs: {
    completed: "writer",
    failed: "job_failed",
    cancelled: "cancelled",
    delayed: "reader",
    retrying: "reader",
    running: "reader",
    behind: "reader",
  },
  runs: {
    completed: "completed: writer, writer",
    failed: "run_failed",
    cancelled: "cancelled",
    stuck: "run_stuck",
    blocked: "blocked: writer, writer",
    running: "running: writer, reader",
    sleeping: "sleeping: writer, writer",
    retrying: "retrying: writer, reader",
    listening: "listening: writer, reader",
    parent: "parent: writer, child: writer, reader",
    child: "child: writer, reader",
    queued: "queued: writer, reader",
  },
  retriedJob: "reader",
  retriedRuns: { failed: "failed: reader, reader", stuck: "run_failed" },
  payments: [1],
};

async function assertOpens(runtime: Runtime, variant: Variant, ...args: string[]): Promise<void> {
  const child = await runtime.run("read_work.ts", args, optionsFor(variant));
  assert.deepEqual((await child.event<{ contents: unknown }>("contents")).contents, expected);
}

/** Restores a folder's backup into a new cluster. */
async function assertRestores(runtime: Runtime, variant: Variant, folder: string): Promise<void> {
  await using target = await tempFolder();
  await assertOpens(runtime, variant, target.path, `${folder}/work.backup`);
}

for (const release of releases.filter(hasWork)) {
  for (const variant of variantsOf(release)) {
    Deno.test(`the jobs and runs in the ${variant} state folder of release ${release} finish`, async () => {
      await using folder = await tempFolder();
      await unpackFixture(release, variant, folder.path, "work");
      await assertOpens(Runtime.current, variant, folder.path);
    });

    if (!isRestored(release, variant)) continue;
    Deno.test(`the jobs and runs in the ${variant} backup of release ${release} finish`, async () => {
      await using folder = await tempFolder();
      await unpackFixture(release, variant, folder.path, "work");
      await assertRestores(Runtime.current, variant, folder.path);
    });
  }
}

Deno.test("new jobs and runs finish after a rollback, also from a backup", async () => {
  await using folder = await tempFolder();
  await using previous = await Runtime.of(previousRelease);
  await previous.run("bootstrap.ts", [folder.path], optionsFor("plain")); // So it is not finalized.
  await Runtime.current.run("write_work.ts", [folder.path], optionsFor("plain"));
  await assertOpens(previous, "plain", folder.path);
  await assertRestores(previous, "plain", folder.path);
});
