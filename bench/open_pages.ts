/**
 * What quiet pages cost a gateway and the node behind it, with default limits and `authorize`.
 *
 *     deno run -A bench/open_pages.ts [--json]
 *
 * Each of 5,000 pages is a user with one WebSocket and five streams: two rooms that it shares with
 * others, two of its own, and a live list. The idle time covers two rounds of `authorize`.
 */
import assert from "node:assert/strict";
import { setTimeout as sleep } from "node:timers/promises";
import { Socket } from "../client/socket.ts";
import { unstableFlags } from "../tests/harness/processes.ts";
import { cpuOf } from "./lib/cpu.ts";
import type { BenchOptions } from "./lib/options.ts";
import { makePairCluster } from "./lib/pair.ts";
import { Program } from "./lib/program.ts";
import type { Report } from "./lib/report.ts";
import { runBenches } from "./lib/run.ts";

const program = new URL("./programs/open_pages.ts", import.meta.url);
const pagesAtOnce = 50;

/** The pages of one gateway. The typed client would put them all on one socket. */
class Pages implements Disposable {
  /** The number of streams that are open. */
  streams = 0;
  readonly #address: string;
  readonly #pages = new DisposableStack();

  constructor(address: string) {
    this.#address = address;
  }

  async open(number: number): Promise<void> {
    const user = `user-${number}`;
    const rooms = ["all", `team-${number % 100}`, `inbox-${user}`, `cart-${user}`];
    const heads = [...rooms.map((key) => `room/subscribe?key=${key}`), "lists/mine"].map((path) => (
      { path: `/services/${path}`, headers: { authorization: user }, cookies: false }
    ));
    const socket = new Socket(`${this.#address.replace("http", "ws")}/services/`, heads[0]);
    const { signal } = this.#pages.adopt(new AbortController(), (it) => it.abort());
    await Promise.all(heads.map(async (head) => {
      const events = socket.stream(head, null, signal);
      for (const expected of [/open/, /position|item/]) {
        const { value } = await events.next();
        assert.match(value[0], expected, JSON.stringify(value));
      }
      this.streams++;
      // Nothing is published, so any further event is the stream's end.
      events.next().then(() => this.streams--, () => {});
    }));
  }

  [Symbol.dispose](): void {
    this.#pages.dispose();
  }
}

async function assertAnswers(address: string): Promise<void> {
  const init = { method: "POST", headers: { authorization: "newcomer" } };
  const response = await fetch(`${address}/services/room/claim?key=new`, init);
  assert.equal(response.status, 200, await response.text());
}

/** Measures the memory and the idle CPU time of both nodes. */
export async function benchOpenPages(
  _: BenchOptions,
  count = 5000,
  idleMs = 60_000,
): Promise<Report> {
  await using cluster = await makePairCluster();
  const start = (seed?: string) =>
    Program.start<string>(program, { stateDir: cluster.stateDir, seed }, [
      ...unstableFlags,
      "--v8-flags=--expose-gc",
    ]);
  await using server = await start();
  await using gateway = await start(server.ready);
  await server.ask("serve");
  const nodes = [gateway, server];
  const askBoth = (command: string) => Promise.all(nodes.map((it) => it.ask<number>(command)));
  await assertAnswers(gateway.ready);
  const empty = await askBoth("residentMiB");
  using pages = new Pages(gateway.ready);
  const numbers = Array(count).keys();
  await Promise.all(Array.from({ length: pagesAtOnce }, async () => {
    for (const number of numbers) await pages.open(number);
  }));
  const checksBefore = await askBoth("checks");
  const { us } = await cpuOf(nodes, () => sleep(idleMs));
  const checks = await askBoth("checks");
  const resident = await askBoth("residentMiB");
  const heap = await askBoth("liveHeapMiB");
  await assertAnswers(gateway.ready);
  assert.equal(pages.streams, 5 * count, "some streams have ended");
  return {
    bench: "open_pages",
    what: `${count} quiet pages with five streams each, for ${idleMs / 1000} s`,
    columns: [
      { key: "node", title: "node" },
      { key: "empty", title: "MiB without pages" },
      { key: "resident", title: "MiB with them" },
      { key: "heap", title: "live heap, MiB" },
      { key: "cpu", title: "% of a core" },
      { key: "checks", title: "authorize/s" },
    ],
    rows: ["gateway", "server"].map((node, at) => ({
      node,
      empty: empty[at],
      resident: resident[at],
      heap: heap[at],
      cpu: us[at] / idleMs / 10,
      checks: Math.round((checks[at] - checksBefore[at]) * 1000 / idleMs),
    })),
  };
}

if (import.meta.main) await runBenches([benchOpenPages], { takesMinutes: 2 });
