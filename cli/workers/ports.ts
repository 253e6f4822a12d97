/** The ports of a node's workers. Each worker adds an offset of its own to the node's ports. */
import {
  formatHostPort,
  type HostPort,
  isRecord,
  isWildcard,
  listenAt,
  MycnetError,
  parseHostPort,
} from "../../core/mod.ts";

const defaultLinks = "0.0.0.0:7000";
const defaultAdmin = "127.0.0.1:7080";
/** The default addresses of the plugins that listen only in the node itself. */
const publicDefaults = { "public-gateway": "127.0.0.1:8080", "probes": "0.0.0.0:7070" };
/** How far the default gossip port is above the port for links. */
const gossipDistance = 946;
const maxOffset = 999;

/** The options of `mycnet node` that set addresses. */
export interface AddressOptions {
  readonly bind?: string | undefined;
  readonly admin?: string | undefined;
  readonly "port-offset"?: string | undefined;
}

/** Adds an offset to a port, unless the system chooses it. */
function shifted({ host, port }: HostPort, offset: number): HostPort {
  return { host, port: port === 0 ? 0 : port + offset };
}

/** Returns the configured bind addresses, by the name of their plugin. */
function declaredAddresses(plugins: unknown): Record<string, string> {
  const addresses: Record<string, string> = {};
  for (const [id, declared] of Object.entries(Object(plugins))) {
    if (!isRecord(declared)) continue;
    const { bindAddress } = "use" in declared ? Object(declared.config) : declared;
    if (typeof bindAddress === "string") addresses[String(declared.use ?? id)] = bindAddress;
  }
  return addresses;
}

async function isFree({ host, port }: HostPort): Promise<boolean> {
  try {
    (await listenAt(host, (hostname) => Deno.listen({ hostname, port }))).close();
    return true;
  } catch (error) {
    return !(error instanceof Deno.errors.AddrInUse); // The worker reports any other failure.
  }
}

/** The addresses of a node, from which those of its workers follow. */
export class GroupPorts {
  /** Where a worker reaches the node, as `host:port`. Undefined if that does not listen. */
  readonly seed: string | undefined;
  readonly #options: AddressOptions;
  /** The node's addresses that each worker has too. */
  readonly #shared: readonly HostPort[];
  readonly #takenPorts = new Set<number>();

  /**
   * @param config the unvalidated `mycnet` key.
   * @throws `usage` if the node has no fixed port for links.
   */
  constructor(config: unknown, options: AddressOptions) {
    this.#options = options;
    const own = (address: string) =>
      shifted(parseHostPort(address), Number(options["port-offset"] ?? 0));
    const { node, plugins } = Object(config);
    const declared = { admin: defaultAdmin, ...publicDefaults, ...declaredAddresses(plugins) };
    const addresses = new Map(Object.entries(declared).map(([name, it]) => [name, own(it)]));
    if (options.admin !== undefined) addresses.set("admin", parseHostPort(options.admin));
    const { bindAddress = defaultLinks } = Object(node);
    if (options.bind !== undefined || bindAddress !== false) {
      const links = options.bind === undefined ? own(bindAddress) : parseHostPort(options.bind);
      addresses.getOrInsert("tls", links);
      addresses.getOrInsert("swim", shifted(links, gossipDistance));
    }
    const tls = addresses.get("tls");
    if (tls?.port === 0) {
      throw new MycnetError("usage", "--workers: the workers could not find a node on port 0", {
        remedy: "Give the node a fixed port, with --bind or node.bindAddress.",
      });
    }
    this.seed = tls && formatHostPort(isWildcard(tls.host) ? "127.0.0.1" : tls.host, tls.port);
    for (const { port } of addresses.values()) this.#takenPorts.add(port);
    for (const name of Object.keys(publicDefaults)) addresses.delete(name);
    this.#shared = [...addresses.values()].filter(({ port }) => port !== 0);
  }

  /** Notes the offset of a worker that exists. */
  take(offset: number): void {
    for (const { port } of this.#shared) this.#takenPorts.add(port + offset);
  }

  /** Takes the lowest offset whose ports are free. @throws `address_in_use`. */
  async takeFree(): Promise<number> {
    for (let offset = 1; offset <= maxOffset; offset++) {
      const wanted = this.#shared.map((it) => shifted(it, offset));
      if (wanted.some(({ port }) => this.#takenPorts.has(port))) continue;
      if ((await Promise.all(wanted.map(isFree))).includes(false)) continue;
      this.take(offset);
      return offset;
    }
    throw new MycnetError("address_in_use", "--workers: no ports are free above the node's", {
      remedy: "Give the node other ports, or run fewer workers.",
    });
  }

  /** Returns the address options of the worker with an offset. */
  optionsOf(offset: number): AddressOptions {
    const { bind, admin, "port-offset": own = "0" } = this.#options;
    const shift = (address: string | undefined): string | undefined => {
      if (address === undefined) return undefined;
      const { host, port } = shifted(parseHostPort(address), offset);
      return formatHostPort(host, port);
    };
    return { bind: shift(bind), admin: shift(admin), "port-offset": `${Number(own) + offset}` };
  }
}
