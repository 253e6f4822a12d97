/**
 * Discovery by DNS: the nodes are the addresses that a name resolves to.
 *
 * A name that starts with `_` is resolved to SRV records, which give hosts and ports (RFC 2782).
 * Any other name is resolved to addresses, and all nodes use one port. Kubernetes headless Services
 * support both. A name is resolved again when its TTL expires, and within 30 s. Nodes do not
 * register; the zone's operator maintains the records.
 *
 * SRV targets are resolved here instead of being dialled by name, because the system resolver may
 * not know a name that the configured server knows.
 */
import type { DnsRecord } from "./dns/message.ts";
import { z } from "zod";
import {
  definePlugin,
  type Discovery,
  discovery,
  duration,
  formatHostPort,
  type Host,
  type HostPort,
  MycnetError,
  parseHostPort,
  type Plugin,
  readText,
  textOf,
} from "../../core/mod.ts";
import { type Entry, serverSource } from "./node_source.ts";
import {
  ask,
  isDnsName,
  parseResolvConf,
  searchDomains,
  type SystemResolver,
} from "./dns/resolver.ts";

const resolvConf = "/etc/resolv.conf";
/**
 * Longer TTLs are capped, so that with jitter a query is at most 30 s after the last. A node that
 * has lost all its links has no other way to learn new addresses, and Docker always answers 600 s.
 */
const maxMs = 27_000;
/** Maximum SRV targets resolved, and how many are resolved concurrently. */
const maxHosts = 1000;
const atOnce = 16;
/** Maximum addresses per SRV target, since many records may share a target with many addresses. */
const maxAddresses = 16;

const server = z.string().regex(
  /^(\[[0-9a-f:]+\]|[0-9.]+)(:\d+)?$/i,
  "must be an IP address, with :port if it is not 53, and brackets around IPv6",
);

const config = z.strictObject({
  name: z.string()
    .refine(
      isDnsName,
      'must be a DNS name such as "nodes.example.org" or "_mycnet._tcp.example.org"',
    )
    .describe(
      "The DNS name to resolve: a name with A or AAAA records, or _service._tcp.name for SRV " +
        "records.",
    ),
  port: z.int().min(1).max(65_535).default(7000)
    .describe("The port to dial for A and AAAA records. SRV records carry their own port."),
  servers: z.array(server).max(8).optional()
    .describe(
      `The name servers to query, as IP addresses with an optional port. Default: those in ${resolvConf}.`,
    ),
  minInterval: duration("5s", { minMs: 100 })
    .describe(
      "Minimum time between DNS queries. Otherwise the name is resolved again when its TTL expires, or after 30 s.",
    ),
});
type Config = z.output<typeof config>;

/** The DNS discovery plugin. */
const plugin: Plugin<Discovery> = definePlugin({
  name: "dns",
  summary: "Discovers nodes through DNS A, AAAA or SRV records.",
  provides: discovery,
  needs: {},
  config: config.meta({ "x-remote": ["name", "port", "servers", "minInterval"] }),
  // Name servers and their TCP port are only known at run time, and so are the nodes.
  permissions: ({ servers }) => ({
    net: true,
    ...servers === undefined ? { read: [resolvConf] } : {},
  }),
  setup(scope) {
    const { config, host } = scope;
    return serverSource(scope, {
      name: `DNS name ${config.name}`,
      async follow(found, signal) {
        while (true) {
          const { entries, ttlMs } = await lookUp(host, config, signal);
          found(entries);
          // Jitter, because the TTL expires on all nodes together.
          const waitMs = Math.max(config.minInterval, Math.min(ttlMs, maxMs));
          await host.sleep(waitMs * (1 + host.random() / 10), signal);
        }
      },
    });
  },
});
export default plugin;

/** Resolves the configured name to nodes and their smallest TTL. */
async function lookUp(
  host: Host,
  config: Config,
  signal: AbortSignal,
): Promise<{ entries: readonly Entry[]; ttlMs: number }> {
  const system = await systemOf(config);
  const service = config.name.startsWith("_");
  const found = await searchDomains<Entry & { ttl: number }>(
    config.name,
    system,
    async (name) =>
      service
        ? await services(host, system.servers, name, signal)
        : (await addresses(host, system.servers, name, signal)).map((it) => ({
          ...it,
          node: { addresses: [formatHostPort(it.address, config.port)] },
        })),
  );
  if (found.length > 0) {
    return { entries: found, ttlMs: 1000 * Math.min(...found.map(({ ttl }) => ttl)) };
  }
  const what = service ? "SRV records" : "addresses";
  throw new MycnetError(
    "not_found",
    `no ${what} found for ${config.name}: check the name option, or add DNS records for the ` +
      "nodes",
  );
}

/** The resolver settings, from the configuration or from /etc/resolv.conf. */
async function systemOf({ servers }: Config): Promise<SystemResolver> {
  if (servers !== undefined) {
    const parsed = servers.map((it) => parseHostPort(/\]$|^[^:]*$/.test(it) ? `${it}:53` : it));
    return { servers: parsed, search: [], ndots: 1 };
  }
  let text: string;
  try {
    text = await readText(resolvConf, { lossy: true });
  } catch (error) {
    throw new MycnetError(
      "unavailable",
      `${textOf(error)}: list the name servers in the servers option`,
    );
  }
  const system = parseResolvConf(text);
  if (system.servers.length > 0) return system;
  throw new MycnetError(
    "unavailable",
    `${resolvConf} lists no name server: set the servers option`,
  );
}

type AddressRecord = Extract<DnsRecord, { address: string }>;
const isAddress = (it: DnsRecord): it is AddressRecord => it.type !== "SRV";

/**
 * Resolves A and AAAA records. One failure is tolerated, because some servers fail AAAA queries.
 */
async function addresses(
  host: Host,
  servers: readonly HostPort[],
  name: string,
  signal: AbortSignal,
): Promise<readonly AddressRecord[]> {
  const both = await Promise.allSettled((["A", "AAAA"] as const).map(async (type) => {
    const { answers } = await ask(host, servers, name, type, signal);
    return answers.filter(isAddress).filter((it) => it.type === type);
  }));
  const found = both.flatMap((it) => it.status === "fulfilled" ? it.value : []);
  const failed = both.find((it) => it.status === "rejected");
  if (found.length === 0 && failed !== undefined) throw failed.reason;
  return found;
}

/** Resolves SRV records to nodes. Targets that cannot be resolved are left out. */
async function services(
  host: Host,
  servers: readonly HostPort[],
  name: string,
  signal: AbortSignal,
): Promise<readonly (Entry & { ttl: number })[]> {
  const { answers, additional } = await ask(host, servers, name, "SRV", signal);
  const records = answers.filter((it) => it.type === "SRV").filter(({ target }) => target !== "");
  const known = Map.groupBy(additional.filter(isAddress), (it) => it.name);
  const unknown = new Set(records.map(({ target }) => target).filter((it) => !known.has(it)));
  const waiting = [...unknown].slice(0, maxHosts);
  let failure: unknown;
  const work = async () => {
    for (let target; (target = waiting.pop()) !== undefined;) {
      try {
        known.set(target, [...await addresses(host, servers, target, signal)]);
      } catch (error) {
        failure = error;
      }
    }
  };
  await Promise.all(Array.from({ length: atOnce }, work));
  const found = records.flatMap(({ target, port, priority, weight, ttl }) => {
    const at = (known.get(target) ?? []).slice(0, maxAddresses);
    if (at.length === 0) return [];
    const addresses = at.map(({ address }) => formatHostPort(address, port)).sort();
    const ttls = [ttl, ...at.map((it) => it.ttl)];
    return [{ node: { addresses }, priority, weight, ttl: Math.min(...ttls) }];
  });
  if (found.length === 0 && failure !== undefined) throw failure;
  return found;
}
