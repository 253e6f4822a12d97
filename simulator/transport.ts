/**
 * The transport plugin of a simulated node.
 *
 * It replaces any transport, and keeps the original's name, configuration and scheme, so a
 * configuration for real sockets is validated in the same way. It listens at the machine's name
 * instead of the configured host. There is no cryptography: the simulator passes each side's
 * identity to the other.
 */
import {
  type Connection,
  type Identity,
  identity,
  maybe,
  MycnetError,
  type Needs,
  type ParsedConfig,
  type Plugin,
  type Scope,
  type Settings,
  settings,
  type Transport,
  transport,
} from "../core/mod.ts";
import { secureNested } from "./nested_connection.ts";
import { backlog, dial } from "./stream.ts";
import type { Loop } from "./scheduler.ts";
import {
  type End,
  type Machine,
  type Network,
  parseAddress,
  type StreamFacts,
  type StreamListener,
} from "./network.ts";

/** The network, machine and process that a simulated plugin runs in. */
export interface PluginLocation {
  readonly network: Network;
  readonly machine: Machine;
  readonly loop: Loop;
}

/** Options of the simulated transport. */
export interface SimTransportOptions {
  /** `verified` (default) simulates certificates for nodes with an identity. `fiat`: no checks. */
  readonly authentication?: "verified" | "fiat";
}

const needs = { simulatedSettings: maybe(settings), simulatedIdentity: maybe(identity) };

/** Returns the simulated replacement of a transport plugin. */
export function simulatedTransport(
  original: Plugin<unknown>,
  place: PluginLocation,
  options: SimTransportOptions = {},
): Plugin<Transport> {
  return {
    ...original,
    provides: transport,
    needs: { ...original.needs, ...needs },
    permissions: () => ({}),
    setup: (scope) => setUp(scope, original.name, place, options),
  };
}

/** A placeholder for nodes that configure no transport: `{ bindAddress?: "host:port" | false }`. */
export const plainTransport: Plugin<unknown> = {
  name: "simulated",
  summary: "Simulated connections.",
  provides: transport,
  needs: {},
  parse: parseBindAddress,
  schema: () => ({
    type: "object",
    properties: { bindAddress: { anyOf: [{ type: "string" }, { const: false }] } },
    additionalProperties: false,
  }),
  permissions: () => ({}),
  setup: () => {
    throw new MycnetError(
      "simulation_failed",
      "the simulated transport only works inside simulate()",
    );
  },
};

/** Parses `{ bindAddress?: "host:port" | false }`. */
export function parseBindAddress(config: unknown): ParsedConfig {
  const fields = Object.entries(config as Record<string, unknown>);
  for (const [key, value] of fields) {
    const known = key === "bindAddress";
    if (known && (value === false || value === undefined || typeof value === "string")) continue;
    const message = known
      ? "must be host:port, or false"
      : "is unknown; the only setting is bindAddress";
    return { ok: false, issues: [{ path: [key], message }] };
  }
  return { ok: true, value: config };
}

/**
 * Returns the port of the plugin's bind address, or else the node's; undefined if it does not
 * listen.
 */
export function portOf(config: unknown, node: Settings | undefined): number | undefined {
  const own = (config as { bindAddress?: string | false } | undefined)?.bindAddress;
  const address = own ?? (node === undefined ? "0.0.0.0:7000" : node.bindAddress);
  return typeof address === "string" ? parseAddress(address).port : undefined;
}

/** Host names that mean the local machine. */
const localHosts = new Set(["localhost", "127.0.0.1", "0.0.0.0", "[::1]", "[::]"]);

/** Replaces a local host name in an address with the machine's name. */
export function resolveHost(address: string, machine: Machine): string {
  const { host, port } = parseAddress(address);
  return localHosts.has(host) ? `${machine.name}:${port}` : address;
}

function setUp(
  scope: Scope<unknown, Needs>,
  scheme: string,
  { network, machine, loop }: PluginLocation,
  options: SimTransportOptions,
): Transport {
  const { simulatedSettings, simulatedIdentity } = scope.needs as {
    simulatedSettings: Settings | undefined;
    simulatedIdentity: Identity | undefined;
  };
  const self = simulatedIdentity?.self;
  const known = self !== undefined && options.authentication !== "fiat";
  const facts: StreamFacts = {
    transport: scope.id,
    scheme,
    ...(known ? { principal: { cluster: self.cluster, type: self.type, id: self.id } } : {}),
  };
  const port = portOf(scope.config, simulatedSettings);
  const acceptQueue = new AcceptQueue(loop, facts);
  const addresses: string[] = [];
  if (port !== undefined) {
    const bound = port === 0 ? machine.freePort() : port;
    if (machine.listeners.has(bound)) {
      throw new MycnetError("address_in_use", `${machine.name}:${bound} is already in use`);
    }
    machine.listeners.set(bound, acceptQueue);
    addresses.push(`${scheme}://${machine.name}:${bound}`);
    scope.own({
      [Symbol.dispose]: () => {
        if (machine.listeners.get(bound) === acceptQueue) machine.listeners.delete(bound);
      },
    });
  }
  scope.own({
    [Symbol.dispose]: () => {
      for (const end of [...machine.ends]) {
        if (end.loop === loop && end.transport === scope.id) end.destroy();
      }
    },
  });
  return {
    id: scope.id,
    scheme,
    addresses,
    async dial(address, { signal, timeoutMs }) {
      return await dial({
        network,
        machine,
        loop,
        facts,
        address: resolveHost(address, machine),
        timeoutMs,
        signal: AbortSignal.any([signal, scope.signal]),
      });
    },
    accept: (handler) => acceptQueue.subscribe(handler),
    ...facts.principal && {
      secure: (carrier, { signal }) => secureNested(carrier, facts.principal!, signal),
    },
  };
}

/** Queues inbound connections until there is a subscriber. */
export class AcceptQueue implements StreamListener {
  readonly loop: Loop;
  readonly facts: StreamFacts;
  arriving = 0;
  #held: End[] = [];
  #handler: ((connection: Connection) => void) | undefined;

  constructor(loop: Loop, facts: StreamFacts) {
    this.loop = loop;
    this.facts = facts;
  }

  accept(end: End): boolean {
    if (this.#handler !== undefined) {
      this.#handler(end);
      return true;
    }
    if (this.#held.length >= backlog) return false;
    this.#held.push(end);
    return true;
  }

  subscribe(handler: (connection: Connection) => void): Disposable {
    if (this.#handler !== undefined) {
      throw new MycnetError("duplicate_handler", "inbound connections already have a subscriber");
    }
    this.#handler = handler;
    const held = this.#held;
    this.#held = [];
    for (const end of held) if (!end.gone) handler(end);
    return {
      [Symbol.dispose]: () => {
        if (this.#handler === handler) this.#handler = undefined;
      },
    };
  }
}
