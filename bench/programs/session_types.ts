/** A node as a process: a host of some number of session types, or the client that calls them. */
import { z } from "zod";
import { coordination } from "../../core/contracts/coordination.ts";
import { codeOf, defineSession, type Node } from "../../mod.ts";
import { cpuUs } from "../lib/cpu.ts";
import { delay } from "../lib/delay.ts";
import { load, type LoadOptions, type Start } from "../lib/load.ts";
import { type Commands, programArgument, serveCommands } from "../lib/program.ts";
import type { GroupNode } from "./coordination.ts";
import { settled, startNode } from "./sessions.ts";

/** What a host has done so far. */
export interface Counts {
  readonly cpuUs: number;
  /** The writes to journals, each of which ends with an fdatasync. */
  readonly syncs: number;
}

const keys = 10_000;
/** Enough keys to reach about half of the shards of 50 types. */
const probedKeys = 1000;
const patient = { timeout: "100s" };

const { types, voters } = programArgument<GroupNode & { types: number }>();
const definitions = Array.from({ length: types }, (_, at) =>
  defineSession(`account${at}`, {
    version: 1,
    state: z.object({ balance: z.int(), notes: z.string() }),
    methods: { add: { input: z.int(), output: z.int() } },
  }));

function startHost(node: Node): Commands {
  let syncs = 0;
  const { syncData } = Deno.FsFile.prototype;
  Deno.FsFile.prototype.syncData = function () {
    syncs++;
    return syncData.call(this);
  };
  const notes = () => crypto.getRandomValues(new Uint8Array(135)).toBase64();
  for (const type of definitions) {
    node.host(type, {
      create: () => ({ balance: 0, notes: notes() }),
      add: (amount, { state }) => state.balance += amount,
    });
  }
  return { counts: (): Counts => ({ cpuUs: cpuUs(), syncs }) };
}

/** Resolves once all types answer. */
async function startClient(node: Node): Promise<Commands> {
  const add = (key: number) => node.session(definitions[key % types], `key-${key}`).add(1, patient);
  // A shard may refuse calls while it lacks copies.
  const insist = (key: number): Promise<unknown> =>
    add(key).catch(async (error) => {
      if (codeOf(error) !== "unavailable") throw error;
      await delay(50);
      return await insist(key);
    });
  const touch = async () => {
    await Promise.all(Array.from({ length: types > 0 ? probedKeys : 0 }, (_, key) => insist(key)));
  };
  const update: Start = (done) => void insist(Math.floor(Math.random() * keys)).then(done);
  await touch();
  const readyAtMs = Date.now();
  return {
    readyAtMs: () => readyAtMs,
    touch,
    load: (options) => load({ update }, options as LoadOptions),
    settled: () => settled(node, types),
    async leader() {
      const { leader } = await node.get(coordination).status();
      return voters.findIndex((it) => it.id === leader);
    },
  };
}

await using node = await startNode();
await serveCommands("", node.self.type === "sclerotia" ? startHost(node) : await startClient(node));
