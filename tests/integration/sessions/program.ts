/**
 * A node that hosts accounts and changes them continuously, for tests that kill it.
 * Arguments: its configuration file, and a label that is unique to this process.
 *
 * Every change has an id, which each account that it touches records. The process appends a line to
 * `<label>.log` for each change that is acknowledged, or reported not to have taken effect. It
 * prints `progress` events, which count the acknowledged changes of the rarer kind.
 * On standard input, `pause` ends the load and `dump` prints all accounts.
 */
import { createInterface } from "node:readline";
import process from "node:process";
import { setTimeout as sleep } from "node:timers/promises";
import { z } from "zod";
import { type CallError, createNode, defineSession } from "../../../mod.ts";

/** An account's balance, and the ids of its changes. */
export type Account = z.infer<typeof state>;

const state = z.object({ balance: z.int(), changes: z.array(z.string()), padding: z.string() });
const keys = Array.from({ length: 16 }, (_, at) => `k${at}`);
const account = defineSession("account", {
  version: 1,
  shards: 4,
  state,
  methods: {
    add: { input: z.object({ id: z.string(), amount: z.int() }), output: z.void() },
    read: { input: z.void(), output: state },
  },
});

const [config, label] = Deno.args;
const node = await createNode({ config });
node.host(account, {
  // Large states fill the journal, so that kills also meet checkpoints and database writes.
  create: () => ({ balance: 0, changes: [], padding: "x".repeat(64_000) }),
  add({ id, amount }, { state }) {
    state.balance += amount;
    state.changes.push(id);
  },
  read: (_, { state }) => state,
});

const print = (line: object) => console.log(JSON.stringify(line));
const anyKey = () => keys[Math.floor(Math.random() * keys.length)];
const changes = {
  increment: (id: string) => node.session(account, anyKey()).add({ id, amount: 1 }),
  transfer: (id: string) =>
    node.transaction(async (tx) => {
      await tx.session(account, anyKey()).add({ id, amount: -7 });
      await tx.session(account, anyKey()).add({ id, amount: 7 });
    }),
};

const log = Deno.openSync(`${label}.log`, { append: true, create: true });
const record = (line: string) => log.writeSync(new TextEncoder().encode(`${line}\n`));
const acknowledged = { increment: 0, transfer: 0 };
let isLoaded = true;
let count = 0;
const load = Promise.all((["increment", "transfer"] as const).map(async (kind) => {
  while (isLoaded) {
    const id = `${kind} ${label} ${++count}`;
    try {
      await changes[kind](id);
      record(`acknowledged:${id}`);
      acknowledged[kind]++;
      print({ event: "progress", count: Math.min(acknowledged.increment, acknowledged.transfer) });
    } catch (thrown) {
      const error = thrown as CallError;
      const mayHaveRun = kind === "increment"
        ? error.mayHaveRun
        : /^transaction_(unknown|incomplete)$/.test(error.code);
      if (!mayHaveRun) record(`refused:${id}`);
    }
    await sleep(40); // Sets the rate.
  }
}));

for await (const command of createInterface(process.stdin)) {
  if (command === "pause") {
    isLoaded = false;
    await load;
    print({ event: "paused" });
  } else if (command === "dump") {
    const read = (key: string) => node.session(account, key).read(undefined, { timeout: "80s" });
    print({ event: "dump", accounts: await Promise.all(keys.map(read)) });
  }
}
Deno.exit();
