/** Makes a whole transport, with the nodes' mutual TLS, from any means of carrying bytes. */
import {
  announcedAddress,
  bindingOf,
  type Connection,
  formatHostPort,
  healthSources,
  holderOf,
  type Identity,
  MycnetError,
  type Need,
  parseHostPort,
  type Scope,
  type Settings,
  type Transport,
} from "../../core/mod.ts";
import { attempt } from "../shared/network/dialling.ts";
import {
  AcceptBackoff,
  AcceptQueue,
  asListenError,
  PendingHandshakes,
} from "../shared/network/listening.ts";
import { PeerTrust } from "./tls/authenticate.ts";
import { type Carrier, CarrierConnection } from "./tls/carrier.ts";
import { TlsConnection } from "./tls/connection.ts";
import { makeContext, type TlsContext } from "./tls/context.ts";
import { handshakeOver } from "./tls/nested.ts";

export type { Carrier };

/** The scope of a plugin that calls {@linkcode secureTransport}. */
export type SecureTransportScope = Scope<
  { readonly bindAddress?: string | undefined; readonly advertiseAddress?: string | undefined },
  { readonly settings: Need<Settings>; readonly identity: Need<Identity> }
>;

/** The unprotected network under a {@linkcode secureTransport}. */
export interface CarrierNetwork {
  /** The scheme of its addresses, e.g. `"ws"` for `ws://host:port`. */
  readonly scheme: string;
  /** Connects. The signal aborts if the dial fails, times out or is cancelled. */
  dial(address: { hostname: string; port: number }, signal: AbortSignal): Promise<Carrier>;
  /**
   * Listens until the plugin stops, so pass the listener to `scope.own`. Returns the bound port.
   * @param failed reports a failed accept in health and the log. Await it before the next attempt.
   */
  listen(
    address: { hostname: string; port: number },
    accept: (carrier: Carrier, from: { hostname: string; port: number }) => void,
    failed: (error: unknown) => Promise<void>,
  ): number | Promise<number>;
}

const policy = { minProtocolVersion: "TLSv1.3" } as const;
const closeTimeoutMs = 2000;
const maxHandshakes = 256;

/**
 * Creates a transport that runs mutual TLS 1.3, with the node's certificate, over your byte streams.
 * It listens only if the plugin's configuration has a `bindAddress`.
 * @throws `identity_missing` on a node without a certificate; `address_in_use`, `address_invalid`.
 */
export async function secureTransport(
  scope: SecureTransportScope,
  network: CarrierNetwork,
): Promise<Transport> {
  const { id, host, config, needs: { settings, identity } } = scope;
  if (settings === undefined || identity === undefined) {
    const remedy = "Add `needs: { settings, identity }` to the plugin.";
    throw new MycnetError("plugin_invalid", "secureTransport lacks a dependency", { remedy });
  }
  const { scheme } = network;
  const endpoint = new TlsEndpoint(scope);
  let listening: Transport["bound"];
  const addresses: string[] = [];
  if (config.bindAddress !== undefined) {
    const { host: name, port } = parseHostPort(config.bindAddress, "bindAddress");
    const bound = { host: name || "0.0.0.0", port };
    const reception = new AcceptBackoff(host, () => formatHostPort(bound.host, bound.port));
    scope.contribute(healthSources, () => reception.health());
    const accept = (carrier: Carrier, from: { hostname: string; port: number }): void => {
      const remote = formatHostPort(from.hostname, from.port);
      endpoint.accept(carrier, remote, formatHostPort(bound.host, bound.port));
    };
    const failed = (error: unknown): Promise<void> => reception.backOff(error, scope.signal);
    try {
      bound.port = await network.listen({ hostname: bound.host, port }, accept, failed);
    } catch (error) {
      throw asListenError(error, config.bindAddress);
    }
    const { advertise } = bindingOf(config, settings)!;
    listening = bound;
    addresses.push(`${scheme}://${announcedAddress({ bound, advertise })}`);
  }
  // Last, so that connections close before a listener waits for them.
  scope.own(endpoint);
  return {
    id,
    scheme,
    addresses,
    bound: listening,
    accept: (handler) => endpoint.queue.accept(handler),
    dial: (to, options) =>
      attempt<Connection>({ host, address: `${scheme}://${to}`, ...options }, (it) => {
        if (scope.signal.aborted) throw new Error("the transport has stopped");
        const { host: hostname, port } = parseHostPort(to);
        const signal = AbortSignal.any([it.signal, scope.signal]);
        network.dial({ hostname, port }, signal).then(async (carrier) => {
          it.connected();
          const plain = endpoint.wrap(carrier, to, "");
          const secured = await endpoint.handshake(plain, "dialer", signal, options.timeoutMs);
          if (!it.succeed(secured)) secured.destroy();
        }).catch(it.fail);
      }),
  };
}

/** Runs the handshakes of one transport, and owns its connections. */
class TlsEndpoint implements Disposable {
  readonly queue: AcceptQueue;
  readonly #scope: SecureTransportScope;
  readonly #pending: PendingHandshakes;
  readonly #connections = new Set<Connection>();
  #context: TlsContext;

  constructor(scope: SecureTransportScope) {
    const { id, host, needs: { identity } } = this.#scope = scope;
    if (identity.credentials === undefined) {
      const remedy = "Remove identity.insecure, and run `mycnet init` or `mycnet join`.";
      throw new MycnetError("identity_missing", `${id} requires a certificate`, { remedy });
    }
    this.queue = new AcceptQueue(host);
    this.#pending = new PendingHandshakes(host, () => maxHandshakes);
    this.#context = makeContext(identity.credentials, policy);
    scope.own(identity.onCredentials((it) => this.#context = makeContext(it, policy)));
  }

  wrap(carrier: Carrier, remoteAddress: string, localAddress: string): CarrierConnection {
    return new CarrierConnection(carrier, {
      transport: this.#scope.id,
      localAddress,
      remoteAddress,
    });
  }

  accept(carrier: Carrier, remoteAddress: string, localAddress: string): void {
    const { signal, needs: { settings } } = this.#scope;
    const plain = this.wrap(carrier, remoteAddress, localAddress);
    const pending = {
      from: holderOf(plain),
      progress: () => plain.bytesRead,
      leave: () => plain.destroy(),
    };
    this.#pending.enter(pending);
    this.handshake(plain, "acceptor", signal, settings.connectionTimeoutMs)
      .then((it) => this.queue.push(it), () => {}) // Anyone can fail a handshake.
      .finally(() => this.#pending.delete(pending));
  }

  handshake(
    plain: Connection,
    role: "dialer" | "acceptor",
    signal: AbortSignal,
    timeoutMs: number,
  ): Promise<Connection> {
    const { host } = this.#scope;
    const rules = () => ({
      authorities: this.#context.authorities,
      nowMs: host.wallTime(),
      certificateRequired: true,
      cipherSuites: undefined,
    });
    const gone = (connection: Connection): void => {
      this.#connections.delete(connection);
      this.queue.forget(connection);
    };
    return handshakeOver(plain, {
      host,
      role,
      signal,
      timeoutMs,
      context: this.#context,
      wrap: (socket, underlay) => {
        const trust = new PeerTrust(socket, rules, host);
        const secured = new TlsConnection({ host, socket, underlay, trust, closeTimeoutMs, gone });
        this.#connections.add(secured);
        return secured;
      },
    });
  }

  [Symbol.dispose](): void {
    this.#pending[Symbol.dispose]();
    this.queue[Symbol.dispose]();
    for (const connection of this.#connections) connection.destroy();
  }
}
