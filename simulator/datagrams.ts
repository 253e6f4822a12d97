/**
 * Simulated datagram sockets: best effort, like UDP.
 *
 * Datagrams are lost, duplicated, delayed and reordered according to the link conditions. A paused
 * process loses those that overflow its socket's buffer. A handler's bytes are overwritten when it
 * returns, which exposes code that keeps the view instead of a copy.
 */
import { crc32 } from "node:zlib";
import {
  type Datagrams,
  datagrams,
  maybe,
  MycnetError,
  type Plugin,
  type Port,
  type PortOptions,
  type Settings,
  settings,
  type Sockets,
  sockets,
} from "../core/mod.ts";
import { natRouters } from "./nat.ts";
import {
  type DatagramTarget,
  type Machine,
  type Network,
  parseAddress,
  type StreamFacts,
} from "./network.ts";
import type { Loop } from "./scheduler.ts";
import { dial } from "./stream.ts";
import {
  AcceptQueue,
  parseBindAddress,
  type PluginLocation,
  portOf,
  resolveHost,
} from "./transport.ts";

/** The maximum datagram size. As in memberlist, it fits one Ethernet frame with headers. */
export const maxDatagramBytes = 1400;
/** How many datagrams a socket holds for a process that is paused or slow. */
export const socketBuffer = 256;

/** The maximum number of cached addresses. */
const maxAddresses = 65_536;

/** A bound socket. Disposing it unbinds it. */
export class DatagramSocket implements DatagramTarget, Disposable {
  readonly #network: Network;
  readonly #machine: Machine;
  readonly #port: number;
  readonly #receive: (bytes: Uint8Array, from: string) => void;
  readonly #targets = new Map<string, { machine: Machine; port: number }>();
  #held = 0;
  /** The event loop of the owning process. */
  readonly loop: Loop;
  /** The socket's address, `host:port`. */
  readonly address: string;

  /**
   * Binds a socket.
   * @param port 0 for any free port.
   * @param receive called for each datagram. The bytes are valid only during the call.
   * @param host the source host that receivers see: the machine's name or IP address.
   * @throws `address_in_use`.
   */
  constructor(
    network: Network,
    machine: Machine,
    port: number,
    loop: Loop,
    receive: (bytes: Uint8Array, from: string) => void,
    host: string = machine.name,
  ) {
    this.#network = network;
    this.#machine = machine;
    this.#port = port === 0 ? machine.freePort() : port;
    this.loop = loop;
    this.#receive = receive;
    this.address = `${host}:${this.#port}`;
    if (machine.sockets.has(this.#port)) {
      throw new MycnetError(
        "address_in_use",
        `a datagram socket is already bound to ${this.address}`,
      );
    }
    machine.sockets.set(this.#port, this);
  }

  /**
   * Sends a datagram; the bytes may be reused at once. Returns false if it was dropped locally.
   * @throws `too_large` or `address_invalid`.
   */
  send(to: string, bytes: Uint8Array): boolean {
    if (bytes.length > maxDatagramBytes) {
      throw new MycnetError(
        "too_large",
        `a datagram of ${bytes.length} bytes exceeds the limit of ${maxDatagramBytes}`,
      );
    }
    if (!this.loop.alive || this.#machine.sockets.get(this.#port) !== this) return false;
    const target = this.#resolve(to);
    if (target === undefined) return false;
    const network = this.#network;
    const from = this.#machine;
    const { machine } = target;
    const conditions = network.conditions(from, machine);
    if (network.queueingMs(from, machine) > conditions.queueMs) {
      this.#note(to, "overflow", bytes);
      return false;
    }
    natRouters.get(from)?.sentTo(machine.name, network.scheduler.now);
    const departMs = network.departMs(from, machine, bytes.length);
    if (network.blocked(from, machine) || network.lost(from, machine)) {
      this.#note(to, "lost", bytes);
      return true;
    }
    this.#note(to, "sent", bytes);
    const copies = from.random.chance(conditions.duplicate) ? 2 : 1;
    for (let i = 0; i < copies; i++) {
      let transitMs = departMs + network.transitMs(from, machine);
      if (from.random.chance(conditions.reorder)) {
        transitMs += from.random.float() * conditions.reorderMs;
      }
      const packet = { network, source: this.address, from, target, bytes: bytes.slice() };
      network.scheduler.after(transitMs, deliver, packet);
    }
    return true;
  }

  /** Unbinds the socket. Datagrams in flight to it are lost. */
  [Symbol.dispose](): void {
    const { sockets } = this.#machine;
    if (sockets.get(this.#port) === this) sockets.delete(this.#port);
  }

  /** Delivers a datagram to this socket. */
  arrive(bytes: Uint8Array, from: string): void {
    if (this.#held >= socketBuffer) return this.#note(this.address, "no room", bytes);
    this.#held++;
    this.loop.enter(() => {
      this.#held--;
      if (this.#machine.sockets.get(this.#port) !== this) return;
      if (this.#network.traced) this.#network.note(`${from}>${this.address} datagram received`);
      this.#network.guard(this.loop.label, () => this.#receive(bytes, from));
      bytes.fill(0xdb);
    });
  }

  #resolve(to: string): { machine: Machine; port: number } | undefined {
    const known = this.#targets.get(to);
    if (known !== undefined) return known;
    const { host, port } = parseAddress(to);
    const machine = this.#network.find(host);
    if (machine === undefined) return undefined;
    if (this.#targets.size >= maxAddresses) this.#targets.clear();
    const target = { machine, port };
    this.#targets.set(to, target);
    return target;
  }

  #note(to: string, what: string, bytes: Uint8Array): void {
    if (!this.#network.traced) return;
    this.#network.note(
      `${this.address}>${to} datagram ${what} ${bytes.length} ${crc32(bytes).toString(16)}`,
    );
  }
}

interface Packet {
  readonly network: Network;
  readonly source: string;
  readonly from: Machine;
  readonly target: { readonly machine: Machine; readonly port: number };
  readonly bytes: Uint8Array;
}

function deliver({ network, source, from, target, bytes }: Packet): void {
  if (network.blocked(from, target.machine)) return;
  const router = natRouters.get(target.machine);
  if (router?.admitsDatagram(from.name, network.scheduler.now) === false) return;
  target.machine.sockets.get(target.port)?.arrive(bytes, source);
}

/** Holds the single subscriber of a socket, if any. */
class Receiver {
  #handler: ((bytes: Uint8Array, from: string) => void) | undefined;

  readonly arrived = (bytes: Uint8Array, from: string): void => this.#handler?.(bytes, from);

  readonly receive: Datagrams["receive"] = (handler) => {
    if (this.#handler !== undefined) {
      throw new MycnetError("duplicate_handler", "datagrams already have a subscriber");
    }
    this.#handler = handler;
    return {
      [Symbol.dispose]: () => {
        if (this.#handler === handler) this.#handler = undefined;
      },
    };
  };
}

/**
 * Returns the simulated datagrams plugin. Without `original`, its configuration is
 * `{ bindAddress?: "host:port" }`.
 */
export function simulatedDatagrams(
  place: PluginLocation,
  original?: Plugin<unknown>,
): Plugin<Datagrams> {
  const { network, machine, loop } = place;
  return {
    name: original?.name ?? "simulated-datagrams",
    summary: original?.summary ?? "Simulated datagrams.",
    provides: datagrams,
    needs: { ...original?.needs, simulatedSettings: maybe(settings) },
    parse: (config) => original === undefined ? parseBindAddress(config) : original.parse(config),
    schema: () => original?.schema() ?? { type: "object" },
    permissions: () => ({}),
    setup(scope) {
      const node = scope.needs["simulatedSettings"] as Settings | undefined;
      const port = portOf(scope.config, node) ?? 0;
      const receiver = new Receiver();
      const socket = scope.own(
        new DatagramSocket(network, machine, port, loop, receiver.arrived),
      );
      return {
        id: scope.id,
        address: socket.address,
        maxBytes: maxDatagramBytes,
        send: (to, bytes) => socket.send(resolveHost(to, machine), bytes),
        receive: receiver.receive,
      };
    },
  };
}

// The sockets plugin of a simulated node: datagrams and streams on one port. It uses the machine's
// IP address, because protocols with their own port encode addresses as bytes. Streams are
// unauthenticated, like plain TCP.

/** Returns the simulated replacement of a sockets plugin. */
export function simulatedSockets(
  place: PluginLocation,
  original: Plugin<unknown>,
): Plugin<Sockets> {
  return {
    ...original,
    provides: sockets,
    permissions: () => ({}),
    setup: ({ id, own }) => {
      const ports = new Set<Port>();
      own({
        [Symbol.asyncDispose]: async () => {
          for (const port of [...ports]) await port[Symbol.asyncDispose]();
        },
      });
      return {
        id,
        async bind(options) {
          await Promise.resolve(); // Fail by rejecting, like the real plugin.
          const port = bind(id, place, options, () => ports.delete(port));
          ports.add(port);
          return port;
        },
      };
    },
  };
}

function bind(id: string, place: PluginLocation, options: PortOptions, closed: () => void): Port {
  const { network, machine, loop } = place;
  const wanted = parseAddress(options.bindAddress).port;
  const number = wanted === 0 ? machine.freePort() : wanted;
  const transport = `${id}:${number}`; // Distinguishes the streams of different ports.
  const facts: StreamFacts = { transport, scheme: "gossip" };
  const acceptQueue = new AcceptQueue(loop, facts);
  const stopping = new AbortController();
  const receiver = new Receiver();
  if (machine.listeners.has(number)) {
    throw new MycnetError("address_in_use", `${machine.name}:${number} is already in use`);
  }
  const socket = new DatagramSocket(
    network,
    machine,
    number,
    loop,
    receiver.arrived,
    machine.ip,
  );
  machine.listeners.set(number, acceptQueue);
  /** Converts an address to the form `<machine name>:<port>`. */
  const known = (address: string): string => {
    const { host, port } = parseAddress(resolveHost(address, machine));
    return `${network.find(host)?.name ?? host}:${port}`;
  };
  return {
    id,
    address: socket.address,
    maxBytes: maxDatagramBytes,
    send: (to, bytes) => socket.send(resolveHost(to, machine), bytes),
    receive: receiver.receive,
    dial: (to, { signal, timeoutMs }) =>
      dial({
        network,
        machine,
        loop,
        facts,
        address: known(to),
        timeoutMs,
        signal: AbortSignal.any([signal, stopping.signal]),
      }),
    accept: (accepted) => acceptQueue.subscribe(accepted),
    [Symbol.asyncDispose]: () => {
      if (stopping.signal.aborted) return Promise.resolve();
      stopping.abort();
      socket[Symbol.dispose]();
      if (machine.listeners.get(number) === acceptQueue) machine.listeners.delete(number);
      for (const end of [...machine.ends]) {
        if (end.loop === loop && end.transport === transport) end.destroy();
      }
      closed();
      return Promise.resolve();
    },
  };
}
