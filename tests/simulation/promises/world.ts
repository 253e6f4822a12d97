/** A server and a caller that run many kinds of work side by side, and a record of each run. */
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import { type SimNode, simulatedNode, type Simulation } from "../../../simulation.ts";
import {
  type Adapter,
  handlerTimeout,
  type Input,
  type Kind,
  type SubmitOptions,
} from "./kinds.ts";

/** One piece of work. */
export interface Work {
  /** The input of each start of its handler. */
  readonly starts: Input[];
  /** How often its handler has returned. */
  returns: number;
  /** What its caller has learned. */
  outcome: "pending" | "accepted" | "failed";
  error?: Error;
}

/** The work of one kind under one name. */
export class Lane {
  readonly adapter: Adapter;
  /** What the handler does. */
  behave: (id: string) => Promise<unknown> | void = () => {};
  readonly #work = new Map<string, Work>();

  constructor(readonly kind: Kind, readonly name: string, version = 1) {
    this.adapter = kind.define(name, version);
  }

  work(id: string): Work {
    if (!this.#work.has(id)) this.#work.set(id, { starts: [], returns: 0, outcome: "pending" });
    return this.#work.get(id)!;
  }

  serve(node: Node): unknown {
    return this.adapter.serve(node, async (input) => {
      const work = this.work(input.id);
      work.starts.push(structuredClone(input));
      await this.behave(input.id);
      work.returns++;
    });
  }

  submit(node: Node, input: Input, options: SubmitOptions = { timeout: "1m" }): void {
    const work = this.work(input.id);
    work.outcome = "pending";
    this.adapter.submit(node, input, options).then(
      () => work.outcome = "accepted",
      (error) => Object.assign(work, { outcome: "failed", error }),
    );
  }

  /** Asserts that the work was accepted, and that its handler ran once, to its end. */
  assertRanOnce(id: string): void {
    const { outcome, error, starts, returns } = this.work(id);
    assert.equal(outcome, "accepted", `"${id}" is ${outcome}: ${error?.message}`);
    assert.equal(starts.length, 1, `"${id}" started ${starts.length} times`);
    assert.equal(returns, 1, `"${id}" did not finish`);
  }
}

export function inputOf(id: string, text = "original"): Input {
  return { id, details: { text } };
}

export function lanesOf(kinds: readonly Kind[], prefix = "main", version = 1): Lane[] {
  return kinds.map((kind) => new Lane(kind, `${prefix}-${kind.name.replace(" ", "-")}`, version));
}

/** Checks all lanes, and then fails with each kind that breaks the promise. */
export function checkEach(lanes: readonly Lane[], check: (lane: Lane) => void): void {
  const broken: string[] = [];
  for (const lane of lanes) {
    try {
      check(lane);
    } catch (error) {
      broken.push(`${lane.kind.name}: ${(error as Error).message}`);
    }
  }
  assert.ok(broken.length === 0, `\n${broken.join("\n")}`);
}

export class World {
  server!: SimNode<Node>;
  caller!: SimNode<Node>;

  /** @param served The lanes that the server serves from its next start. */
  constructor(readonly sim: Simulation, public served: readonly Lane[]) {}

  static async start(sim: Simulation, served: readonly Lane[]): Promise<World> {
    const world = new World(sim, served);
    const plugins = {
      static: { seeds: ["server:7000"] },
      file: {},
      raft: { bootstrap: true },
      messenger: { handlerTimeout },
      delivery: { attempts: 3 },
      "replication-log": { copies: 1 },
    };
    const startServer = simulatedNode({
      plugins: { ...plugins, replication: { tracking: "comparison" } },
    });
    world.server = await sim.node("server", async (host, context) => {
      const node = await startServer(host, context);
      await Promise.all(world.served.map((lane) => lane.serve(node)));
      return node;
    });
    const startCaller = simulatedNode({
      node: { type: "rhizomorph" },
      plugins: { ...plugins, raft: {} },
    });
    world.caller = await sim.node("caller", startCaller);
    await sim.run(10_000);
    return world;
  }

  /** Submits one piece of work in each lane, from the caller. */
  submit(lanes: readonly Lane[], id: string, options?: SubmitOptions): void {
    for (const lane of lanes) lane.submit(this.caller.value, inputOf(id), options);
  }

  /** Runs until each handler has started the work, or for 30 s. */
  async untilStarted(lanes: readonly Lane[], id: string): Promise<void> {
    const hasStarted = (lane: Lane) => lane.work(id).starts.length > 0;
    for (let step = 0; step < 300 && !lanes.every(hasStarted); step++) await this.sim.run(100);
    checkEach(lanes, (lane) => {
      assert.ok(hasStarted(lane), `"${id}" did not start: ${lane.work(id).error?.message}`);
    });
  }
}
