/**
 * A linearizability checker for histories of concurrent operations.
 *
 * A history is *linearizable* if each operation can be assigned an instant between its invocation
 * and its response at which it takes effect, such that all responses are correct (Herlihy and Wing,
 * "Linearizability: a correctness condition for concurrent objects", 1990).
 *
 * The search is Wing and Gong's ("Testing and verifying concurrent objects", 1993). It linearizes
 * an operation that could be next and continues if the response is correct. It backtracks when it
 * reaches the response of an operation that is not linearized. Lowe's memoization ("Testing for
 * linearizability", 2017) skips orders of the same operations that lead to the same state.
 * Independent keys are checked separately.
 */

/** One client operation in a history. */
export interface Operation<I, O> {
  /** The request. */
  readonly input: I;
  /** The response. */
  readonly output?: O;
  /** The invocation time, on a clock or counter that all clients share. */
  readonly begin: number;
  /**
   * The response time. If absent, the operation may have taken effect at any time after `begin`, or
   * never.
   */
  readonly end?: number;
  /** The client's name, for reports. */
  readonly client?: string | number;
}

/** The sequential specification of an object. */
export interface SequentialModel<S, I, O> {
  /** The initial state. */
  readonly initial: S;
  /**
   * Returns the possible states after an operation: none if `output` is illegal in this state,
   * several if the object is nondeterministic. An undefined `output` is unknown and matches any.
   */
  step(state: S, input: I, output: O | undefined): readonly S[];
  /** Returns a key that identifies a state. Default: its JSON. */
  key?(state: S): string;
  /** Returns an operation's partition, if the object has independent parts. */
  part?(input: I): string;
  /** Describes an operation for reports. Default: its JSON. */
  describe?(input: I, output: O | undefined): string;
}

/** The result of a linearizability check. */
export type LinearizabilityResult<I, O> =
  | {
    /** `linearizable` if a valid order exists; `unknown` if the search reached its step limit. */
    readonly verdict: "linearizable" | "unknown";
  }
  | {
    /** No order of the operations satisfies the model. */
    readonly verdict: "violated";
    /** A valid order for all responses that preceded the response of `unexplained`. */
    readonly explained: readonly Operation<I, O>[];
    /** The first operation whose response no order explains. */
    readonly unexplained: Operation<I, O>;
    /** A human-readable description of the violation. */
    readonly explanation: string;
  };

/** Limits of the search. */
export interface LinearizabilityOptions {
  /** Maximum search steps. Each may use about 100 bytes. Default 2,000,000. */
  readonly maxSteps?: number;
}

/**
 * Checks whether a history is linearizable. The operations may be in any order.
 *
 * @example A stale read of a register.
 * ```ts
 * import { checkLinearizability, type SequentialModel } from "@mycnet/protocols/linearizability";
 * import assert from "node:assert/strict";
 *
 * const register: SequentialModel<number, { write?: number }, number> = {
 *   initial: 0,
 *   step: (value, { write }, output) =>
 *     write !== undefined ? [write] : output === undefined || output === value ? [value] : [],
 * };
 * const result = checkLinearizability(register, [
 *   { client: "a", input: { write: 1 }, begin: 0, end: 10 },
 *   { client: "b", input: {}, output: 1, begin: 5, end: 7 },
 *   { client: "c", input: {}, output: 0, begin: 8, end: 9 },
 * ]);
 * assert.equal(result.verdict, "violated");
 * ```
 */
export function checkLinearizability<S, I, O>(
  model: SequentialModel<S, I, O>,
  history: readonly Operation<I, O>[],
  { maxSteps = 2_000_000 }: LinearizabilityOptions = {},
): LinearizabilityResult<I, O> {
  const parts = Map.groupBy(history, ({ input }) => model.part?.(input) ?? "");
  let left = maxSteps;
  for (const operations of parts.values()) {
    const search = new Search(model, operations, Infinity, left);
    const stuck = search.run();
    left -= search.steps;
    if (left < 0) return { verdict: "unknown" };
    if (stuck === undefined) continue;
    const before = new Search(model, operations, stuck.end!, Infinity);
    before.run();
    const explained = before.order;
    return {
      verdict: "violated",
      explained,
      unexplained: stuck,
      explanation: explain(model, explained, stuck),
    };
  }
  return { verdict: "linearizable" };
}

/**
 * Records client operations for {@linkcode checkLinearizability}.
 *
 * @example
 * ```ts
 * import { History } from "@mycnet/protocols/linearizability";
 * import assert from "node:assert/strict";
 *
 * let value = 0;
 * const history = new History<{ write?: number }, number>();
 * await Promise.all([
 *   history.record("a", { write: 1 }, () => Promise.resolve(value = 1)),
 *   history.record("b", {}, () => Promise.resolve(value)),
 * ]);
 * assert.equal(history.operations.length, 2);
 * ```
 */
export class History<I, O> {
  readonly #operations = new Set<Operation<I, O>>();
  #events = 0;

  /** The recorded operations. */
  get operations(): readonly Operation<I, O>[] {
    return [...this.#operations];
  }

  /**
   * Runs and records an operation. If it rejects, it may still take effect, unless its error has
   * `mayHaveRun: false`, as call errors can.
   */
  async record(client: string | number, input: I, run: () => Promise<O>): Promise<O> {
    const asked = { client, input, begin: ++this.#events };
    this.#operations.add(asked);
    try {
      const output = await run();
      this.#operations.delete(asked);
      this.#operations.add({ ...asked, output, end: ++this.#events });
      return output;
    } catch (error) {
      const { mayHaveRun } = error as { readonly mayHaveRun?: unknown };
      if (mayHaveRun === false) this.#operations.delete(asked);
      throw error;
    }
  }
}

/** The number of operations of the valid order that an explanation shows. */
const shownOperations = 8;

/** One search. Operations that ended before `until` are required; the others are optional. */
class Search<S, I, O> {
  steps = 0;
  readonly #model: SequentialModel<S, I, O>;
  readonly #maxSteps: number;
  /** The required operations and then the optional ones, each sorted by invocation time. */
  readonly #operations: readonly Operation<I, O>[];
  readonly #required: number;
  /** 1 for each linearized operation. */
  readonly #placed: Uint8Array;
  /** All operations before this index are linearized. */
  #first = 0;
  /** The linearized operations in order, with the possible states before each. */
  readonly #stack: { readonly at: number; readonly states: readonly S[] }[] = [];
  readonly #seen = new Set<string>();
  // A linked list of invocations and responses in time order, without the linearized operations.
  // Operation i has the events 1 + 2i (invocation) and 2 + 2i (response); 0 is the list head.
  readonly #next: Int32Array;
  readonly #previous: Int32Array;

  constructor(
    model: SequentialModel<S, I, O>,
    operations: readonly Operation<I, O>[],
    until: number,
    maxSteps: number,
  ) {
    this.#model = model;
    this.#maxSteps = maxSteps;
    const inTime = operations.toSorted((a, b) => a.begin - b.begin);
    const isRequired = ({ end }: Operation<I, O>) => end !== undefined && end < until;
    const required = inTime.filter(isRequired);
    this.#operations = [...required, ...inTime.filter((it) => !isRequired(it))];
    this.#required = required.length;
    this.#placed = new Uint8Array(operations.length);
    // Operations that touch at one instant are concurrent, so invocations sort first.
    const events = this.#operations.flatMap(({ begin, end }, at) => [
      { time: begin, isEnd: 0, event: 1 + 2 * at },
      ...at < required.length ? [{ time: end!, isEnd: 1, event: 2 + 2 * at }] : [],
    ]).sort((a, b) => a.time - b.time || a.isEnd - b.isEnd);
    this.#next = new Int32Array(2 * operations.length + 2);
    this.#previous = new Int32Array(2 * operations.length + 2);
    let last = 0;
    for (const { event } of events) {
      this.#next[last] = event;
      this.#previous[event] = last;
      last = event;
    }
  }

  /** The linearized operations, in order. */
  get order(): readonly Operation<I, O>[] {
    return this.#stack.map(({ at }) => this.#operations[at]!);
  }

  /** Runs the search. Returns the earliest-ending operation that cannot be linearized, if any. */
  run(): Operation<I, O> | undefined {
    let states: readonly S[] = [this.#model.initial];
    let left = this.#required;
    let stuck: Operation<I, O> | undefined;
    for (let event = this.#next[0]!; left > 0;) {
      const at = event - 1 >> 1;
      if (event % 2 === 1) {
        if (++this.steps > this.#maxSteps) return undefined;
        const after = this.#after(states, this.#operations[at]!);
        this.#placed[at] = 1;
        if (after.length > 0 && this.#isNew(after)) {
          this.#stack.push({ at, states });
          states = after;
          this.#takeOut(at);
          if (at < this.#required) left--;
          event = this.#next[0]!;
        } else {
          this.#unplace(at);
          event = this.#next[event]!;
        }
        continue;
      }
      // This is the response of an operation that is not linearized: backtrack.
      const operation = this.#operations[at]!;
      if (stuck === undefined || operation.end! > stuck.end!) stuck = operation;
      const last = this.#stack.pop();
      if (last === undefined) return stuck;
      states = last.states;
      this.#putBack(last.at);
      this.#unplace(last.at);
      if (last.at < this.#required) left++;
      event = this.#next[1 + 2 * last.at]!;
    }
    return undefined;
  }

  /** Returns the distinct states that an operation may lead to. */
  #after(states: readonly S[], { input, output }: Operation<I, O>): readonly S[] {
    const after = states.flatMap((it) => this.#model.step(it, input, output));
    if (after.length < 2) return after;
    return [...new Map(after.map((it) => [this.#keyOf(it), it])).values()];
  }

  /** False if the same operations have led to the same states before. */
  #isNew(states: readonly S[]): boolean {
    const key = this.#placedKey() + states.map((it) => this.#keyOf(it)).sort().join("\0");
    return this.#seen.size < this.#seen.add(key).size;
  }

  /**
   * Returns a key for the set of linearized operations. The set is a prefix plus some operations
   * concurrent with the first one outside it, so the key stays short in a long history.
   */
  #placedKey(): string {
    while (this.#first < this.#required && this.#placed[this.#first] === 1) this.#first++;
    const first = this.#first;
    const end = this.#operations[first]?.end ?? Infinity;
    let key = `${first}:`;
    let bits = 1;
    const add = (bit: number) => {
      bits = bits << 1 | bit;
      if (bits < 0x8000) return;
      key += String.fromCharCode(bits);
      bits = 1;
    };
    for (let at = first + 1; at < this.#required && this.#operations[at]!.begin <= end; at++) {
      add(this.#placed[at]!);
    }
    key += String.fromCharCode(bits);
    bits = 1;
    for (let at = this.#required; at < this.#placed.length; at++) add(this.#placed[at]!);
    return `${key}${String.fromCharCode(bits)}:`;
  }

  #unplace(at: number): void {
    this.#placed[at] = 0;
    this.#first = Math.min(this.#first, at);
  }

  #keyOf(state: S): string {
    return this.#model.key?.(state) ?? JSON.stringify(state) ?? "";
  }

  #takeOut(at: number): void {
    for (const event of this.#eventsOf(at)) {
      this.#next[this.#previous[event]!] = this.#next[event]!;
      this.#previous[this.#next[event]!] = this.#previous[event]!;
    }
  }

  /** Undoes the last `takeOut`. The removed events still point to their neighbours. */
  #putBack(at: number): void {
    for (const event of this.#eventsOf(at).reverse()) {
      this.#next[this.#previous[event]!] = event;
      this.#previous[this.#next[event]!] = event;
    }
  }

  #eventsOf(at: number): number[] {
    return at < this.#required ? [1 + 2 * at, 2 + 2 * at] : [1 + 2 * at];
  }
}

function explain<S, I, O>(
  model: SequentialModel<S, I, O>,
  order: readonly Operation<I, O>[],
  unexplained: Operation<I, O>,
): string {
  const show = ({ client, input, output, begin, end }: Operation<I, O>) => {
    const text = model.describe?.(input, output) ??
      `${JSON.stringify(input)} -> ${
        end === undefined ? "no answer" : JSON.stringify(output) ?? "done"
      }`;
    return `  ${client === undefined ? "" : `${client}: `}${text}  (${begin} to ${end ?? "?"})`;
  };
  let states: readonly S[] = [model.initial];
  for (const { input, output } of order) {
    states = states.flatMap((it) => model.step(it, input, output));
  }
  const left = order.length - shownOperations;
  return [
    "the history is not linearizable. The longest valid order is:",
    ...left > 0 ? [`  (${left} others)`] : [],
    ...order.slice(-shownOperations).map(show),
    `  and the state is ${states.map((it) => model.key?.(it) ?? JSON.stringify(it)).join(" or ")}`,
    "No valid order explains this result:",
    show(unexplained),
  ].join("\n");
}
