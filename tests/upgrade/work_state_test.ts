// Jobs and runs in every state finish after an upgrade, a restore and a rollback.
import assert from "node:assert/strict";
import { tempFolder } from "../harness/processes.ts";
import { assertFixturesOpen, readFolders, writeUnfinalized } from "./readers.ts";
import { hasWork, previousRelease, releases } from "./releases.ts";
import { Runtime } from "./runtimes.ts";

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

Deno.test("the jobs and runs of each release finish", (t) =>
  assertFixturesOpen(t, {
    contents: "work",
    releases: releases.filter(hasWork),
    inFolder: () => expected,
    inBackup: expected,
  }));

Deno.test("new jobs and runs finish after a rollback, also from a backup", async () => {
  await using previous = await Runtime.of(previousRelease);
  await using folder = await writeUnfinalized("work");
  await using target = await tempFolder();
  const found = await readFolders(previous, "work", [
    { folder: folder.path, stateKey: "" },
    { folder: target.path, stateKey: "", backup: `${folder.path}/work.backup` },
  ]);
  assert.deepEqual(found, [expected, expected]);
});
