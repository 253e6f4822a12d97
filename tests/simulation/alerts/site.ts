/** A simulated cluster whose metrics are recorded, and an operator who runs commands on it. */
import assert from "node:assert/strict";
import { builtInCommands } from "../../../cli/commands/mod.ts";
import { cli, FakeIo, FakeRuntime } from "../../../cli/fakes.ts";
import type { Node } from "../../../mod.ts";
import { admin } from "../../../plugin.ts";
import { type SimNode, simulate, simulatedNode, type Simulation } from "../../../simulation.ts";
import { prometheusTest } from "../../harness/prometheus.ts";
import { Bucket, fakeSubtle } from "./bucket.ts";
import { Recording, scrapeSeconds } from "./recording.ts";

// A simulation does not wait for a module to load.
const commandNames = "status top logs services outbox queues workflows cron sessions restore";
const commands = Object.fromEntries(
  await Promise.all(
    commandNames.split(" ").map(async (name) => {
      const command = await builtInCommands[name]();
      return [name, () => Promise.resolve(command)];
    }),
  ),
);

export const minuteMs = 60_000;

const token = "a-token-that-is-long-enough-for-the-endpoint";

export interface SiteOptions {
  /** Runs at each start of each node. */
  readonly program?: (node: Node) => unknown;
  readonly plugins?: object;
}

export class Site {
  readonly recording = new Recording();
  readonly nodes: Record<string, SimNode<Node>> = {};
  readonly bucket = new Bucket();
  readonly #timers: ReturnType<typeof setInterval>[] = [];

  constructor(readonly sim: Simulation) {}

  /** Starts a full node for each of a, b and c among `ids`, and a worker for any other letter. */
  async start(ids: string, { program, plugins }: SiteOptions = {}): Promise<Node> {
    const fullNodes = [...ids].filter((it) => "abc".includes(it));
    for (const id of ids) {
      const start = simulatedNode({
        node: { type: fullNodes.includes(id) ? "sclerotia" : "rhizomorph", supervised: true },
        plugins: {
          raft: true,
          file: {},
          static: { seeds: fullNodes.map((it) => `${it}:7000`) },
          admin: { token, listen: false },
          prometheus: {},
          ...plugins,
        },
      });
      this.nodes[id] = await this.sim.node(id, async (host, context) => {
        const node = await start(host, context);
        await program?.(node);
        return node;
      });
    }
    this.#timers.push(setInterval(() => this.#scrape(), scrapeSeconds * 1000));
    await this.wait(1);
    return this.nodes[ids[0]].value;
  }

  /** Lets time pass, and the last scrape end. */
  async wait(minutes: number): Promise<void> {
    await this.sim.run(minutes * minuteMs + 10);
  }

  /** Repeats work until the test ends, whether it fails or not. */
  every(seconds: number, work: () => unknown): void {
    this.#timers.push(setInterval(() => Promise.try(work).catch(() => {}), seconds * 1000));
  }

  /** Runs a command line against a node's admin endpoint, and returns all that it prints. */
  async mycnet(line: string, id = "a"): Promise<string> {
    const args = [...line.split(" "), "--admin", `http://${id}.test`, "--token", token];
    const runtime = Object.assign(new FakeRuntime(), { commands });
    const { code, out, err } = await cli(args, new FakeIo(), runtime);
    const isOutage = line === "status" && /status +unhealthy/.test(out);
    assert.equal(code, isOutage ? 1 : 0, `mycnet ${line}\n${out}${err}`);
    return out + err;
  }

  /** Stands in for the network between the commands, the nodes' endpoints and the bucket. */
  readonly fetch = async (url: string, init: RequestInit = {}): Promise<Response> => {
    const { hostname, pathname, search } = new URL(url);
    const [name] = hostname.split(".");
    if (name === "bucket") return await this.bucket.answer(search, init.signal ?? undefined);
    const { method, headers, body } = init;
    const request = new Request(`http://localhost${pathname}${search}`, { method, headers, body });
    return await this.nodes[name].value.get(admin).fetch(request);
  };

  [Symbol.dispose](): void {
    for (const timer of this.#timers) clearInterval(timer);
  }

  async #scrape(): Promise<void> {
    const pages = new Map<string, string | undefined>();
    const headers = { authorization: `Bearer ${token}` };
    for (const { name, state } of Object.values(this.nodes)) {
      const response = state === "running"
        ? await this.fetch(`http://${name}.test/metrics`, { headers }).catch(() => undefined)
        : undefined;
      pages.set(name, response?.ok ? await response.text() : undefined);
    }
    this.recording.add(pages);
  }
}

/** Declares a test that runs a script on a site, and then checks what its recording expects. */
export function siteTest(name: string, script: (site: Site) => Promise<void>): void {
  prometheusTest(name, async () => {
    let recording!: Recording;
    const options = { seed: 1, runs: 1, stopNodes: false, maxVirtualMs: 3000 * minuteMs } as const;
    await simulate(options, async (sim) => {
      using site = new Site(sim);
      recording = site.recording;
      // The simulation restores both at its end.
      Object.assign(globalThis, { fetch: site.fetch });
      Object.defineProperty(crypto, "subtle", { value: fakeSubtle });
      await script(site);
    });
    await recording.check();
  });
}
