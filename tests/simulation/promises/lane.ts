/** The work of one kind under one name, and a record of each run. */
import assert from "node:assert/strict";
import type { Node } from "../../../mod.ts";
import type { Adapter, Input, Kind, SubmitOptions } from "./kinds/adapter.ts";

/** One piece of work. */
export interface Work {
  /** The input of each start of its handler. */
  readonly starts: Input[];
  /** The node of its last start. */
  node?: string;
  /** How often its handler has returned. */
  returns: number;
  /** What its caller has learned. */
  outcome: "pending" | "accepted" | "failed";
  error?: Error;
}

export class Lane {
  readonly adapter: Adapter;
  /** What the handler does. */
  behave: (id: string, node: Node) => Promise<unknown> | void = () => {};
  readonly #work = new Map<string, Work>();

  constructor(readonly kind: Kind, readonly name: string, readonly version = 1) {
    this.adapter = kind.define(name, version);
  }

  inputOf(id: string, text = "original"): Input {
    const input = { id, details: { text } };
    return this.version === 1 ? input : { ...input, added: "new" };
  }

  work(id: string): Work {
    if (!this.#work.has(id)) this.#work.set(id, { starts: [], returns: 0, outcome: "pending" });
    return this.#work.get(id)!;
  }

  serve(node: Node): unknown {
    return this.adapter.serve(node, async (input) => {
      const work = this.work(input.id);
      work.starts.push(structuredClone(input));
      work.node = node.id;
      await this.behave(input.id, this.kind.methodsOf?.(node) ?? node);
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

  assertOutcome(id: string, expected: Work["outcome"]): void {
    const { outcome, error } = this.work(id);
    assert.equal(outcome, expected, `"${id}" is ${outcome}: ${error?.message}`);
  }

  assertStarts(id: string, expected: number): void {
    const { starts, outcome } = this.work(id);
    const problem = `"${id}" started ${starts.length} times, and is ${outcome}`;
    assert.equal(starts.length, expected, problem);
  }

  /** Asserts that the work was accepted, and that its handler ran once, to its end. */
  assertRanOnce(id: string): void {
    this.assertOutcome(id, "accepted");
    this.assertStarts(id, 1);
    assert.equal(this.work(id).returns, 1, `"${id}" did not finish`);
  }
}

export function lanesOf(kinds: readonly Kind[], prefix = "main", version = 1): Lane[] {
  return kinds.map((kind) => new Lane(kind, `${prefix}-${kind.name.replace(" ", "-")}`, version));
}

export const sleep = (ms: number) => new Promise((resolve) => setTimeout(resolve, ms));

/** Checks all lanes, and then fails with a line for each kind that breaks the promise. */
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
