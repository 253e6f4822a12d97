/**
 * The calls that wait while a reload restarts a user's plugin. They wait before `authorize` and
 * middleware, which may need that plugin too. The server's call limit bounds them.
 */
import {
  anySignal,
  controlMethod,
  defaultTimeoutMs,
  type Host,
  isSessionType,
  isTable,
  isTableMethod,
  ownedBytes,
  reloadPausing,
  type ServiceDefinition,
  type Topic,
  topic,
} from "../../../../core/mod.ts";
import { ReloadGate } from "../../../shared/node/reload_gate.ts";
import { isFromGateway } from "../authorization/call_check.ts";
import { isRuntimeService } from "../runtime_services.ts";
import type { ServedCall } from "./served_call.ts";
import { isEndless } from "./served_method.ts";

/** How long calls that other handlers make still start, so that those can finish, in ms. */
const nestedMs = 1000;

/** Emitted with its name when a service is disposed of. Its drain waits for its calls. */
export const serviceEnding: Topic<string> = topic("mycnet.service_ending");

/**
 * True if the application's handler answers a method, and ends by itself. Tables and workflows are
 * answered by the runtime, so a plugin's `setup` can use them while all nodes reload.
 */
export function isAwaitedByReload(service: ServiceDefinition, method: string): boolean {
  const definition = service.methods[method];
  return hasOwnHandler(service, method) && !isEndless({ service, definition });
}

function hasOwnHandler(service: ServiceDefinition, method: string): boolean {
  if (isRuntimeService(service.name)) return false;
  if (!isSessionType(service)) return true;
  if (method === controlMethod || "workflowMethods" in service) return false;
  return !isTable(service) || !isTableMethod(method);
}

/** The waiting calls of one server. */
export class PausedCalls implements Disposable {
  readonly gate: ReloadGate;
  /** The number of waiting calls whose method {@linkcode isAwaitedByReload}. */
  size = 0;
  readonly #host: Host;
  readonly #begin: (call: ServedCall, body: Uint8Array) => void;
  readonly #owned = new DisposableStack();
  /** By service. It aborts if the service ends during the pause. */
  readonly #endings = new Map<string, AbortController>();
  #closedMs = 0;

  constructor(host: Host, begin: (call: ServedCall, body: Uint8Array) => void) {
    this.#host = host;
    this.#begin = begin;
    const gate = new ReloadGate(host, "requests", () => false, () => this.#endings.clear());
    this.gate = this.#owned.use(gate);
    this.#owned.use(host.on(reloadPausing, () => this.#closedMs = host.now()));
    this.#owned.use(host.on(serviceEnding, (name) => {
      if (gate.pause !== undefined) this.#endingOf(name).abort();
    }));
  }

  /** True if a call that arrives now has to wait. */
  mustWait(call: ServedCall): boolean {
    const { pause } = this.gate;
    if (pause === undefined) return false;
    const { service, name } = call.method;
    if (this.#endings.get(service.name)?.signal.aborted) return false;
    if (!hasOwnHandler(service, name)) return isFromGateway(call) && name !== controlMethod;
    if (pause.isRestarting || this.#host.now() - this.#closedMs >= nestedMs) return true;
    return call.depth === 0;
  }

  /** Starts a call after the pause. @param body Valid only until this method returns. */
  add(call: ServedCall, body: Uint8Array): void {
    const { service, name } = call.method;
    const bytes = ownedBytes(body);
    const count = isAwaitedByReload(service, name) ? 1 : 0;
    const released = new AbortController();
    const signal = anySignal(released.signal, this.#endingOf(service.name).signal);
    const leave = (): void => {
      if (released.signal.aborted) return;
      this.size -= count;
      released.abort();
    };
    this.size += count;
    call.waiting = { [Symbol.dispose]: leave };
    // The caller of a stream does not send its timeout.
    const leftMs = Math.min(call.deadline(), call.method.streaming ? defaultTimeoutMs : Infinity);
    void this.gate.opened({ leftMs, signal }).then(() => {
      leave();
      if (!call.over) this.#begin(call, bytes);
    });
  }

  [Symbol.dispose](): void {
    this.#owned.dispose();
  }

  #endingOf(service: string): AbortController {
    return this.#endings.getOrInsertComputed(service, () => new AbortController());
  }
}
