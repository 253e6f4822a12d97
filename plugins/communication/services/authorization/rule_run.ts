/** Finds out whether an `authorize` function has used the cluster. */
import type { Priority } from "@mycnet/protocols/frame";
import type { NestedCall, ParentCall } from "../../../../core/mod.ts";

/**
 * A request, as the parent of the calls that its `authorize` function makes.
 *
 * The function can read its own key in many ways: with `get`, a method, an index, a transaction or
 * another service. All of them take the parent's metadata or deadline, or follow its cancellation.
 */
export class RuleRun implements ParentCall {
  /** True once the function may have read the cluster's data. */
  hasMadeCalls = false;
  readonly #request: ParentCall;

  constructor(request: ParentCall) {
    this.#request = request;
  }

  get metadata(): ParentCall["metadata"] {
    this.hasMadeCalls = true;
    return this.#request.metadata;
  }

  get finished(): boolean {
    return this.#request.finished;
  }

  get isStream(): boolean {
    return this.#request.isStream === true;
  }

  get priority(): Priority {
    return this.#request.priority;
  }

  get depth(): number {
    return this.#request.depth;
  }

  get terms(): ParentCall["terms"] {
    return this.#request.terms;
  }

  get retriesLeft(): number {
    return this.#request.retriesLeft;
  }

  set retriesLeft(count: number) {
    this.#request.retriesLeft = count;
  }

  deadline(): number {
    this.hasMadeCalls = true;
    return this.#request.deadline();
  }

  adopt(nested: NestedCall): void {
    this.hasMadeCalls = true;
    this.#request.adopt(nested);
  }

  release(nested: NestedCall): void {
    this.#request.release(nested);
  }
}
