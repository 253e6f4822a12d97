/**
 * Calls public gateways, as client.ts tells it on standard input. It runs under Node, because Deno's
 * `fetch` sends a POST again when a pooled connection breaks, which would hide a failed call.
 */
import process from "node:process";
import { createInterface } from "node:readline";
import { setTimeout as delay } from "node:timers/promises";

/** What the program is told to do. */
export type Order =
  | { readonly do: "use"; readonly gateways: readonly string[] }
  | { readonly do: "call"; readonly method: string; readonly input: unknown }
  | { readonly do: "get"; readonly url: string }
  | { readonly do: "start" | "look" | "stop" };

/** How often one counter was told to add 1. */
export interface Tally {
  readonly key: string;
  acknowledged: number;
  /** Calls that failed, and may have taken effect. */
  unknown: number;
}

/** What has happened since the load started. */
export interface LoadReport {
  calls: number;
  readonly failures: string[];
  /** The workers that have answered. */
  readonly workers: string[];
  readonly tallies: readonly Tally[];
}

const callers = 4;
const pauseMs = 150;
/** Errors of a connection that was never made, so that the request was certainly not sent. */
const connectErrors = ["ECONNREFUSED", "EHOSTUNREACH", "UND_ERR_CONNECT_TIMEOUT"];

let gateways: readonly string[] = [];
let turn = 0;
let load: Load | undefined;

/** Takes the gateways in turn. Like a reverse proxy, it skips one that accepts no connection. */
async function post(path: string, init: RequestInit): Promise<Response> {
  const first = turn++ % gateways.length;
  let failure: unknown = new Error("there is no gateway");
  for (const gateway of [...gateways.slice(first), ...gateways.slice(0, first)]) {
    try {
      return await fetch(gateway + path, { ...init, method: "POST" });
    } catch (error) {
      failure = error;
      if (!connectErrors.includes(Object(Object(error).cause).code)) break;
    }
  }
  throw failure;
}

async function call(method: string, input: unknown): Promise<unknown> {
  const response = await post(`/services/${method}`, {
    // Many nodes on two busy cores can miss the default deadline.
    headers: { "content-type": "application/json", "mycnet-timeout": "45s" },
    body: JSON.stringify(input),
    signal: AbortSignal.timeout(60_000),
  });
  const body = await response.text();
  if (!response.ok) throw new Error(`${response.status} from ${response.url}: ${body}`);
  return JSON.parse(body);
}

function describe(error: unknown): string {
  return `${error} ${Object(error).cause ?? ""}`.trim();
}

/** Greets and counts, without retries, until it is stopped. */
class Load {
  readonly report: LoadReport;
  readonly #running: Promise<unknown>;
  #isStopped = false;

  constructor() {
    const newTally = (): Tally => ({ key: crypto.randomUUID(), acknowledged: 0, unknown: 0 });
    const tallies = Array.from({ length: callers }, newTally);
    this.report = { calls: 0, failures: [], workers: [], tallies };
    this.#running = Promise.all(tallies.map((it) => this.#repeat(it)));
  }

  async stop(): Promise<LoadReport> {
    this.#isStopped = true;
    await this.#running;
    return this.report;
  }

  async #repeat(tally: Tally): Promise<void> {
    const { workers } = this.report;
    while (!this.#isStopped) {
      const count = await this.#attempt(`counter/add?key=${tally.key}`, 1);
      if (count === undefined) tally.unknown++;
      else tally.acknowledged++;
      const worker = await this.#attempt("greeter/hello", "Ada");
      if (typeof worker === "string" && !workers.includes(worker)) workers.push(worker);
      await delay(pauseMs);
    }
  }

  async #attempt(method: string, input: unknown): Promise<unknown> {
    this.report.calls++;
    try {
      return await call(method, input);
    } catch (error) {
      this.report.failures.push(`${new Date().toISOString()} ${method}: ${describe(error)}`);
      return undefined;
    }
  }
}

async function obey(order: Order): Promise<unknown> {
  switch (order.do) {
    case "use":
      gateways = order.gateways;
      return null;
    case "call":
      return await call(order.method, order.input);
    case "get": {
      const response = await fetch(order.url, { signal: AbortSignal.timeout(30_000) });
      return { status: response.status, body: await response.text() };
    }
    case "start":
      load = new Load();
      return null;
    case "look":
      return load?.report;
    case "stop":
      return await load?.stop();
  }
}

for await (const line of createInterface({ input: process.stdin })) {
  const { event, order } = JSON.parse(line);
  obey(order).then(
    (result) => console.log(JSON.stringify({ event, result })),
    (error) => console.log(JSON.stringify({ event, error: describe(error) })),
  );
}
process.exit(0);
