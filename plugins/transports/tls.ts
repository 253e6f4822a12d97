/**
 * The `tls` transport: mutual TLS 1.3 with node certificates.
 *
 * Each end verifies the other's certificate against the cluster's CAs. Host names are ignored; the
 * link compares the certificate's SPIFFE id with the node that it dialled. A peer that fails
 * verification still gets a connection, marked `rejected`, so that the link can send it the reason,
 * which TLS would hide.
 *
 * Certificates come from `identity` unless the configuration names other files. New ones apply from
 * the next handshake and close no connection. Each connection can report that its peer is no longer
 * trusted, and the peers plugin then closes it.
 *
 * Joining machines have no certificate. They use another ALPN protocol on the same port, and their
 * connections go to the join acceptor, never to links. The files in tls/:
 *
 * - acceptor.ts accepts TCP connections, and listener.ts runs their handshakes.
 * - dial.ts dials, and nested.ts runs TLS inside a relayed connection.
 * - connection.ts carries data, with reads.ts for buffer reuse and flow.ts for backpressure.
 * - authenticate.ts verifies the peer, and context.ts holds the TLS configuration.
 */
import type { Socket } from "node:net";
import type { TLSSocket } from "node:tls";
import { z } from "zod";
import {
  advertiseField,
  announcedAddress,
  bindField,
  bindingOf,
  type Connection,
  type Credentials,
  definePlugin,
  duration,
  healthSources,
  type Host,
  type HostPort,
  identity,
  joinAcceptors,
  live,
  nonEmptyString,
  parseHostPort,
  type Plugin,
  reloadGuards,
  requiredDuration,
  settings,
  type Transport,
  transport,
} from "../../core/mod.ts";
import { resolveHostPort } from "../shared/network/dialling.ts";
import {
  AcceptBackoff,
  AcceptQueue,
  asListenError,
  checkRebind,
} from "../shared/network/listening.ts";
import { lazyModule } from "../shared/node/lazy_module.ts";
import { PeerTrust } from "./tls/authenticate.ts";
import { overTcp, TlsConnection, type Underlay } from "./tls/connection.ts";
import { makeContext, protocolName, type TlsContext } from "./tls/context.ts";
import { dialTls } from "./tls/dial.ts";
import type { TlsListener } from "./tls/listener.ts";
import { CredentialSource } from "./tls/credential_source.ts";
import { credentialHider } from "../shared/certificates/private_files.ts";
import { settingsChecks } from "../shared/node/settings_checks.ts";

const file = (what: string) =>
  nonEmptyString().optional().describe(`${what} Default: the identity plugin's file.`);

const config = z.strictObject({
  bindAddress: bindField().optional()
    .describe("The host:port to listen on. Port 0 picks a free port. Default: node.bindAddress."),
  advertiseAddress: advertiseField().optional()
    .describe(
      "The host:port advertised to other nodes. Default: node.advertiseAddress, otherwise " +
        "the listen address.",
    ),
  certPath: file("Path of the certificate and its intermediates (PEM)."),
  keyPath: file("Path of the certificate's private key (PKCS#8 PEM)."),
  caCertPath: file("Path of the CA certificates that peer certificates must chain to (PEM)."),
  minProtocolVersion: z.enum(["TLSv1.3", "TLSv1.2"]).default("TLSv1.3")
    .describe("Minimum TLS version."),
  cipherSuites: z.array(z.string().regex(/^[A-Za-z0-9_-]+$/)).min(1).max(32).optional().describe(
    "Allowed cipher suites, by OpenSSL name. Deno picks the suite itself " +
      "(TLS_AES_256_GCM_SHA384 between Deno nodes); a link that negotiates a suite not in this " +
      "list is refused.",
  ),
  verifyClient: z.boolean().default(true).describe(
    "Set to false to accept clients without a certificate, unauthenticated. Requires " +
      "insecure: true.",
  ),
  insecure: z.boolean().default(false).describe("Allows verifyClient: false."),
  handshakeTimeout: requiredDuration({ minMs: 1 }).optional().describe(
    "Handshake timeout for inbound connections. Default: node.connectionTimeout.",
  ),
  closeTimeout: duration("2s").describe("How long close() waits to flush the remaining data."),
}).refine((it) => it.verifyClient || it.insecure, {
  path: ["verifyClient"],
  message: "false lets any client impersonate any node: also set insecure: true to allow that",
});
type Config = z.output<typeof config>;

const listenerModule = lazyModule(() => import("./tls/listener.ts"));

/** The TLS transport plugin. */
const tlsTransport: Plugin<Transport> = definePlugin({
  name: "tls",
  summary: "Links secured by mutual TLS with node certificates.",
  provides: transport,
  needs: { settings, identity, joins: live(joinAcceptors) },
  config: config.meta({
    "x-remote": ["bindAddress", "advertiseAddress", "handshakeTimeout", "closeTimeout"],
  }),
  permissions: ({ certPath, keyPath, caCertPath }) => ({
    net: true,
    read: [certPath, keyPath, caCertPath].filter((path) => path !== undefined),
  }),
  async setup(scope) {
    const { id, config, needs: { settings, identity, joins }, host, own, contribute } = scope;
    const hide = credentialHider(scope, settings.baseDir);
    hide(config);
    const source = own(new CredentialSource(host, settings, identity));
    await source.prepare(config);
    source.switchTo(config);
    const advertise = () => bindingOf(config, settings)?.advertise;
    const join = (connection: Connection): void => {
      for (const accept of joins) return accept(connection);
      connection.destroy();
    };
    const made = own(new TlsTransport(id, config, source.credentials, host, advertise, join));
    source.onChange = () => made.renew(source.credentials);
    const handshakeMs = (): number => scope.config.handshakeTimeout ?? settings.connectionTimeoutMs;
    contribute(healthSources, () => made.reception.health());
    const binding = bindingOf(config, settings);
    if (binding !== undefined) await made.listen(binding.bind, handshakeMs);
    contribute(settingsChecks, (next) => {
      checkRebind(binding?.bind, config.bindAddress ?? next.bindAddress);
    });
    contribute(reloadGuards, {
      async check(next: Config) {
        checkRebind(binding?.bind, next.bindAddress);
        makeContext(source.credentials, next);
        await source.prepare(next);
      },
    });
    scope.onReconfigure((next, wanted = next) => {
      if (next.bindAddress !== config.bindAddress) return false;
      if (next.advertiseAddress !== config.advertiseAddress) return false;
      if (!source.switchTo(wanted)) return false;
      hide(wanted);
      made.reconfigure(next, source.credentials);
      return true;
    });
    return made;
  },
});
export default tlsTransport;

class TlsTransport implements Transport, AsyncDisposable {
  readonly id: string;
  readonly scheme = "tls";
  readonly reception: AcceptBackoff;
  #config: Config;
  readonly #host: Host;
  readonly #queue: AcceptQueue;
  readonly #connections = new Map<TlsConnection, TLSSocket>();
  readonly #stopping = new AbortController();
  readonly #advertise: () => string | undefined;
  readonly #join: (connection: Connection) => void;
  #bound: HostPort | undefined;
  #context: TlsContext;
  #listener: TlsListener | undefined;

  /**
   * @param advertise Returns the currently configured address to advertise.
   * @param join Receives the connections of joining machines.
   */
  constructor(
    id: string,
    config: Config,
    credentials: Credentials,
    host: Host,
    advertise: () => string | undefined,
    join: (connection: Connection) => void,
  ) {
    this.id = id;
    this.#join = join;
    this.#advertise = advertise;
    this.#config = config;
    this.#host = host;
    this.#queue = new AcceptQueue(host);
    this.reception = new AcceptBackoff(host, () => this.addresses.join(" "));
    this.#context = makeContext(credentials, this.#config);
  }

  get bound(): Transport["bound"] {
    return this.#bound;
  }

  get addresses(): readonly string[] {
    const bound = this.#bound;
    if (bound === undefined) return [];
    return [`tls://${announcedAddress({ bound, advertise: this.#advertise() })}`];
  }

  /** Starts listening. @throws {MycnetError} `address_in_use`, `address_invalid`. */
  async listen(bindAddress: string, handshakeTimeoutMs: () => number): Promise<void> {
    const { host, port } = parseHostPort(bindAddress, "bindAddress");
    const { TlsListener } = await listenerModule();
    this.#listener = new TlsListener({
      host: this.#host,
      context: this.#context,
      get handshakeTimeoutMs() {
        return handshakeTimeoutMs();
      },
      reception: this.reception,
      accept: (socket, raw) => this.#accepted(socket, raw),
    });
    const realPort = await this.#listener.listen({ host, port }).catch((error) => {
      throw asListenError(error, bindAddress);
    });
    this.#bound = { host, port: realPort };
  }

  /** Uses these credentials for all further handshakes. */
  renew(credentials: Credentials): void {
    this.#context = makeContext(credentials, this.#config);
    this.#listener?.renew(this.#context);
  }

  /** Applies new options, and closes the connections that they would have refused. */
  reconfigure(config: Config, credentials: Credentials): void {
    const refusesAnonymous = config.verifyClient && !this.#config.verifyClient;
    this.#config = config;
    this.renew(credentials);
    for (const [connection, socket] of [...this.#connections]) {
      const { authentication } = connection;
      const isAnonymous = refusesAnonymous && authentication.kind !== "verified";
      const isTooOld = config.minProtocolVersion === "TLSv1.3" &&
        socket.getProtocol() === "TLSv1.2";
      // A link may have outlived its certificate after a renewal, which the peers plugin checks.
      const hasExpired = authentication.kind === "verified" &&
        authentication.expiresAt < this.#host.wallTime();
      const isRefused = hasExpired
        ? config.cipherSuites?.includes(socket.getCipher()?.name) === false
        : connection.distrust() !== undefined;
      if (isAnonymous || isTooOld || isRefused) connection.destroy();
    }
  }

  dial(address: string, options: { signal: AbortSignal; timeoutMs: number }): Promise<Connection> {
    return dialTls({
      ...options,
      host: this.#host,
      address,
      secure: this.#context.secure,
      minVersion: this.#config.minProtocolVersion,
      protocol: protocolName,
      stopping: this.#stopping.signal,
      wrap: (socket, raw) => this.#connection(socket, overTcp(this.id, raw), true),
    });
  }

  async secure(
    carrier: Connection,
    options: { role: "dialer" | "acceptor"; signal: AbortSignal; timeoutMs: number },
  ): Promise<Connection> {
    const { handshakeOver } = await import("./tls/nested.ts");
    return await handshakeOver(carrier, {
      ...options,
      signal: AbortSignal.any([options.signal, this.#stopping.signal]),
      host: this.#host,
      context: this.#context,
      wrap: (socket, underlay) => this.#connection(socket, underlay, true),
    });
  }

  resolve(
    address: string,
    options: { signal: AbortSignal; timeoutMs: number },
  ): Promise<readonly string[]> {
    return resolveHostPort(address, { host: this.#host, ...options });
  }

  accept(handler: (connection: Connection) => void): Disposable {
    return this.#queue.accept(handler);
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#stopping.abort();
    const closed = this.#listener?.[Symbol.asyncDispose]();
    this.#queue[Symbol.dispose]();
    for (const connection of [...this.#connections.keys()]) connection.destroy();
    await closed;
  }

  #accepted(socket: TLSSocket, raw: Socket): void {
    if (this.#stopping.signal.aborted) return void socket.destroy();
    const connection = this.#connection(socket, overTcp(this.id, raw), this.#config.verifyClient);
    if (socket.alpnProtocol === protocolName) this.#queue.push(connection);
    else this.#join(connection);
  }

  #connection(socket: TLSSocket, underlay: Underlay, certificateRequired: boolean): TlsConnection {
    const rules = () => ({
      authorities: this.#context.authorities,
      nowMs: this.#host.wallTime(),
      certificateRequired,
      cipherSuites: this.#config.cipherSuites,
    });
    const connection = new TlsConnection({
      host: this.#host,
      socket,
      underlay,
      trust: new PeerTrust(socket, rules, this.#host),
      closeTimeoutMs: this.#config.closeTimeout,
      gone: (connection) => {
        this.#connections.delete(connection);
        this.#queue.forget(connection);
      },
    });
    this.#connections.set(connection, socket);
    return connection;
  }
}
