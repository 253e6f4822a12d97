/** Lets a request wait at its link's gate, as a call does (`CallGate`). */
import type { Priority } from "@mycnet/protocols/frame";
import {
  abortedError,
  CallError,
  type CallGate,
  currentContext,
  inContext,
  onAbort,
  type PeerLink,
} from "../../../../core/mod.ts";
import { isFullFor } from "../../../shared/network/link_room.ts";

/** Returns the gate that a request passes. Critical ones pass none. */
export function gateOf(link: PeerLink, priority: Priority | undefined): CallGate | undefined {
  return priority === "critical" ? undefined : link.gate?.(priority ?? "normal");
}

/** True if a request need not wait. */
export function takesRequest(link: PeerLink, priority: Priority | undefined): boolean {
  return !isFullFor(link, priority) && gateOf(link, priority)?.isOpen !== false;
}

/** A request that waits. */
export interface GatedRequest<T> {
  /** The time until its deadline, in ms. */
  readonly leftMs: number;
  readonly signal: AbortSignal | undefined;
  /** Sends it. The gate is open only until this returns. */
  send(): Promise<T>;
  /** Called if it ends unsent. */
  failed(isRefused: boolean): void;
}

/** Sends a request in its turn. @throws `overloaded` if that does not come in time; `aborted`. */
export function sendInTurn<T>(gate: CallGate, node: string, request: GatedRequest<T>): Promise<T> {
  const { leftMs, signal } = request;
  const { promise, resolve, reject } = Promise.withResolvers<T>();
  const context = currentContext();
  const waiting = new DisposableStack();
  const fail = (error: Error, isRefused: boolean): void => {
    waiting.dispose();
    request.failed(isRefused);
    reject(error);
  };
  waiting.use(gate.wait({
    client: undefined,
    leftMs,
    resume: () => {
      waiting.dispose();
      resolve(inContext(context, request.send));
    },
    refuse: () => fail(refusal(node), true),
  }));
  if (signal !== undefined) waiting.use(onAbort(signal, () => fail(abortedError(signal), false)));
  return promise;
}

function refusal(node: string): CallError {
  const message =
    `node "${node}" or the link to it cannot take all requests, so this one was not sent`;
  const remedy = "Make fewer or smaller requests. Give urgent ones a higher priority.";
  return new CallError("overloaded", message, { node, remedy });
}
