/** One run of a session's handler, as the parent of the calls that the handler makes. */
import type { Priority } from "@mycnet/protocols/frame";
import type { Principal } from "@mycnet/protocols/identity";
import {
  abortSafely,
  type CallBox,
  type CallFacts,
  errorFields,
  type Host,
  type NestedCall,
  type ParentCall,
  requestFields,
  requestIdOf,
} from "../../../../core/mod.ts";

/**
 * The context of a call or timer while its handler runs.
 *
 * The call itself does not last as long as the handler: it ends later, at the commit, or earlier,
 * if the handler times out. This object ends exactly with the handler. So nested calls inherit
 * their deadline and cancellation just as they do in the handler of a service.
 */
export class HandlerRun implements CallFacts, ParentCall, NestedCall, Disposable {
  finished = false;
  /** Holds this run as the ambient call of the handler's asynchronous context, until it ends. */
  readonly box: CallBox = { call: this };
  readonly sessions: readonly string[];
  readonly #host: Pick<Host, "log">;
  readonly #call: CallFacts;
  readonly #parent: ParentCall;
  #controller: AbortController | undefined;
  #nested: Set<NestedCall> | undefined;
  /** Set once it is aborted. The reason is wrapped, because it may be undefined. */
  #aborted: { readonly reason: unknown } | undefined;

  /** @param sessions the sessions, as `type/key`, that are locked while the handler's calls run. */
  constructor(
    host: Pick<Host, "log">,
    call: CallFacts,
    parent: ParentCall,
    sessions: readonly string[],
  ) {
    this.#host = host;
    this.#call = call;
    this.#parent = parent;
    this.sessions = sessions;
  }

  get service(): string {
    return this.#call.service;
  }

  get method(): string {
    return this.#call.method;
  }

  get caller(): Principal {
    return this.#call.caller;
  }

  get metadata(): Readonly<Record<string, string>> {
    return this.#call.metadata;
  }

  get priority(): Priority {
    return this.#call.priority;
  }

  get affinity(): string | undefined {
    return this.#call.affinity;
  }

  get fencingEpoch(): number | undefined {
    return this.#call.fencingEpoch;
  }

  get depth(): number {
    return this.#parent.depth;
  }

  get retriesLeft(): number {
    return this.#parent.retriesLeft;
  }

  set retriesLeft(count: number) {
    this.#parent.retriesLeft = count;
  }

  get signal(): AbortSignal {
    if (this.#controller === undefined) {
      this.#controller = new AbortController();
      if (this.#aborted !== undefined) this.#controller.abort(this.#aborted.reason);
      else this.#followParent();
    }
    return this.#controller.signal;
  }

  deadline(): number {
    return this.#call.deadline();
  }

  /** Registers a call that the handler makes, so that `abort` cancels it. */
  adopt(nested: NestedCall): void {
    if (this.#aborted !== undefined) return nested.cancel();
    this.#nested ??= new Set();
    this.#nested.add(nested);
    this.#followParent();
  }

  release(nested: NestedCall): void {
    this.#nested?.delete(nested);
  }

  /** The caller has cancelled the call. */
  cancel(): void {
    this.abort(this.#call.signal.reason);
  }

  /** Aborts the handler's signal and cancels its calls, including those that it makes later. */
  abort(reason: unknown): void {
    if (this.#aborted !== undefined || this.finished) return;
    this.#aborted = { reason };
    if (this.#controller !== undefined) {
      abortSafely(this.#controller, reason, (error) => {
        const fields = { ...requestFields(requestIdOf(this)), ...errorFields(error) };
        this.#host.log.error("Abort listener of a call threw.", fields);
      });
    }
    for (const call of [...this.#nested ?? []]) call.cancel();
  }

  /** The handler has returned or thrown. Calls that it did not await go on. */
  finish(): void {
    this.finished = true;
    this.box.call = undefined;
    this.#parent.release(this);
  }

  [Symbol.dispose](): void {
    this.finish();
  }

  /** Subscribes to the caller's cancellation. This is lazy, because most handlers never need it. */
  #followParent(): void {
    if (!this.finished) this.#parent.adopt(this);
  }
}
