/**
 * The calls that wait while a reload restarts a user's plugin. They wait before `authorize` and
 * middleware, which may need that plugin too. The server's call limit bounds them.
 */
import {
  changesMethod,
  controlMethod,
  defaultTimeoutMs,
  isSessionType,
  isTable,
  isTableMethod,
  ownedBytes,
  restartMark,
  type ServiceDefinition,
} from "../../../../core/mod.ts";
import {
  pluginRestarting,
  type ReloadGate,
  type ReloadGates,
} from "../../../shared/node/reload_gate.ts";
import { isFromGateway } from "../authorization/call_check.ts";
import { isLongPollOf } from "../long_polls.ts";
import type { MiddlewareChain } from "../middleware.ts";
import { isRuntimeService } from "../runtime_services.ts";
import type { ServedCall } from "./served_call.ts";
import { isEndless } from "./served_method.ts";

/** @param gate learns which plugins the call gets. */
type Start = (call: ServedCall, body: Uint8Array, gate?: ReloadGate) => void;

/** The gates of one served service. */
export class PausedCalls {
  readonly #gates: ReloadGates;
  readonly #chain: MiddlewareChain;
  readonly #start: Start;
  readonly #self: string;
  readonly #byMethod = new Map<string, ReloadGate>();
  /** Holds what all methods depend on. */
  readonly #shared: ReloadGate;
  /** The running calls that a reload waits for. */
  readonly #running = new Map<ServedCall, ReloadGate>();
  #isLeaving = false;

  /** @param self the id of this node. */
  constructor(chain: MiddlewareChain, self: string, start: Start) {
    this.#gates = chain.gates;
    this.#chain = chain;
    this.#self = self;
    this.#start = start;
    this.#shared = chain.gates.create(chain.gate);
  }

  /** Notes the plugin that owns the service. */
  addOwner(plugin: string): void {
    this.#shared.addOwner(plugin);
  }

  /** Starts a call, now or after the pause. @param body Valid only until this method returns. */
  begin(call: ServedCall, body: Uint8Array): void {
    if (!this.#gates.reloads.hasUserPlugins || !this.#runsApplicationCode(call)) {
      return this.#start(call, body);
    }
    const gate = this.#gateOf(call);
    if (!gate.isClosed || this.#isAwaitedByReload(call)) this.#run(gate, call, body);
    else void this.#runWhenOpen(gate, call, ownedBytes(body));
  }

  /** Notes that a call's handler has finished. */
  released(call: ServedCall): void {
    if (this.#running.size === 0) return;
    this.#running.get(call)?.leave();
    this.#running.delete(call);
  }

  /** Ends all waits, because the service drains. The callers of its next instance try again. */
  leave(): void {
    this.#isLeaving = true;
    for (const gate of this.#byMethod.values()) gate.release();
  }

  async #runWhenOpen(gate: ReloadGate, call: ServedCall, body: Uint8Array): Promise<void> {
    const { service, name, streaming } = call.method;
    const released = new AbortController();
    call.waiting = { [Symbol.dispose]: () => released.abort() };
    // The caller of a stream does not send its timeout.
    const isAssumed = streaming && gate.isMissingPlugin;
    const leftMs = Math.min(call.deadline(), isAssumed ? defaultTimeoutMs : Infinity);
    if (!this.#isLeaving) await gate.opened({ leftMs, signal: released.signal });
    if (call.over) return;
    if (!gate.isMissingPlugin) return this.#run(gate, call, body);
    const { code, message } = pluginRestarting(`${service.name}/${name}`);
    call.fail({ code, message, mayHaveRun: false });
  }

  #run(gate: ReloadGate, call: ServedCall, body: Uint8Array): void {
    const { method } = call;
    if (!isEndless(method) && !isLongPollOf(method.service, method.name)) {
      gate.enter();
      this.#running.set(call, gate);
    }
    this.#start(call, body, gate);
  }

  /** A session type has one gate, which keeps the calls of a session in order. */
  #gateOf({ method: { isSession, name } }: ServedCall): ReloadGate {
    const create = (): ReloadGate => this.#gates.create(this.#shared);
    return this.#byMethod.getOrInsertComputed(isSession ? "" : name, create);
  }

  /** True for a call that a finishing handler or a restarting plugin has made. */
  #isAwaitedByReload({ depth, sessions, caller }: ServedCall): boolean {
    if (this.#gates.reloads.pause?.phase !== "restarting") return depth > 0;
    // Such a call passes no middleware of the plugin, as at the node's start.
    const isTrusted = caller.id === this.#self || caller.type === "sclerotia";
    return isTrusted && (sessions?.includes(restartMark) ?? false);
  }

  #runsApplicationCode(call: ServedCall): boolean {
    const { service, name, isSession } = call.method;
    if (isSession && (name === controlMethod || name === changesMethod)) return false;
    return hasOwnHandler(service, name) || this.#chain.wraps(service.name) || isFromGateway(call);
  }
}

/** True if the application answers a method. The runtime answers those of tables and workflows. */
function hasOwnHandler(service: ServiceDefinition, method: string): boolean {
  if (isRuntimeService(service.name)) return false;
  if (!isSessionType(service)) return true;
  if ("workflowMethods" in service) return false;
  return !isTable(service) || !isTableMethod(method);
}
