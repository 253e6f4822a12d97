import assert from "node:assert/strict";
import { fakeHost } from "../../../tests/doubles/kernel.ts";
import { completionMs } from "./commit.ts";
import { attemptWith, database, hang } from "./fakes.ts";
import { onePhaseCommit } from "./one_phase_commit.ts";

const onePhase = { validate: () => Promise.resolve(), commit: () => Promise.resolve(true) };

Deno.test("only a sole participant that offers it commits in one phase", () => {
  const host = fakeHost();
  const two = attemptWith(host, { a: database({ onePhase }), b: database({ onePhase }) });
  assert.equal(onePhaseCommit(host, two), undefined);
  assert.equal(onePhaseCommit(host, attemptWith(host, { a: database() })), undefined);
});

Deno.test("a commit in one phase prepares nothing, and releases its connection", async () => {
  const host = fakeHost();
  const db = database({ onePhase });
  const commit = onePhaseCommit(host, attemptWith(host, { db }))!;
  await commit.prepare();
  assert.equal(await commit.decide(), true);
  await commit.commit();
  assert.deepEqual(db.steps, ["release"]);
});

Deno.test("a commit in one phase without a response is unknown, and is released too", async () => {
  const host = fakeHost();
  const db = database({ onePhase: { ...onePhase, commit: hang } });
  const commit = onePhaseCommit(host, attemptWith(host, { db }))!;
  const refused = assert.rejects(commit.decide(), {
    code: "transaction_unknown",
    message: /"db" did not confirm the commit \(no response in 5000 ms\)/,
  });
  await host.advance(completionMs);
  await refused;
  assert.deepEqual(db.steps, ["release"]);
});
