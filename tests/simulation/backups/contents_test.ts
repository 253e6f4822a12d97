// What a backup says of its contents.
import assert from "node:assert/strict";
import { z } from "zod";
import { linesOf } from "../../../cli/commands/backup/lines.ts";
import { backups } from "../../../core/contracts/backups.ts";
import { defineQueue, defineWorkflow } from "../../../mod.ts";
import { readBlocks } from "../../../plugins/shared/backup/file.ts";
import { summarize } from "../../../plugins/shared/backup/summary.ts";
import { hostTickets, ticketOf } from "../../harness/message_counts.ts";
import { scenario } from "../harness.ts";
import { once } from "../sessions/fixture.ts";
import { ProgramCluster } from "../sessions/program.ts";

scenario(
  "counts leave internal rows out, and an export has the inputs of jobs",
  once,
  async (sim) => {
    const ticket = ticketOf(false, 2);
    const parts = { version: 1, input: z.unknown(), output: z.unknown() };
    const flow = defineWorkflow("flow", parts);
    const node = (await ProgramCluster.start(sim, "a", (it) => hostTickets(it, ticket))).node("a");
    await node.host(flow, (input, run) => run.step("only", () => input)).whenReady();
    await node.workflow(flow, "r").execute(1);
    for (const at of [1, 2, 3]) await node.session(ticket, `t${at}`).open(at);
    const inputs = [{ to: "ada" }, { to: "x".repeat(2000) }];
    for (const input of inputs) await node.queue(defineQueue("mail", parts)).add(input);

    let sessions = 0;
    const file = node.get(backups).take({ onProgress: (done) => sessions = done });
    const lines = [];
    const { types } = await summarize(
      readBlocks(file, () => undefined),
      (it) => lines.push(...linesOf(it)),
    );
    assert.equal(sessions, 3);
    assert.deepEqual(types.map((it) => `${it.sessions} ${it.kind ?? it.name}`).sort(), [
      "1 runs",
      "2 jobs",
      "3 ticket",
    ]);
    assert.deepEqual(
      new Set(lines.filter((it) => it.kind === "job").map((it) => it.input)),
      new Set(inputs),
    );
  },
);
