/**
 * The `seed` plugin: keeps spores in a file outside the cluster, so that its nodes can find each
 * other again.
 *
 * Every node reads the file (seed/file.ts) at startup and then at growing intervals, and dials the
 * listed nodes that it has no link to. One elected full node writes the file. If every address has
 * changed there can be no election, so each full node also writes its own latent spore next to the
 * file, as `.at-<id>`. An address is only a hint: the handshake authenticates the node.
 */
import { encode } from "@mycnet/protocols/codec";
import { maySignSpores, readSpore } from "@mycnet/protocols/spore";
import { dirname, resolve } from "node:path";
import { z } from "zod";
import {
  anySignal,
  backOff,
  bindMethods,
  Condition,
  type Coordination,
  coordination,
  definePlugin,
  duration,
  type HealthReport,
  healthSources,
  historyContested,
  type Host,
  type Identity,
  identity,
  maybe,
  MycnetError,
  type Peers,
  peers,
  type Permissions,
  type Plugin,
  privatePaths,
  readEnvIfGranted,
  s3Credentials,
  SerialQueue,
  settings,
  type SporeExchange,
  sporeExchange,
  type SporeExchangeResult,
  sporeRefused,
  type Spores,
  spores,
  textOf,
} from "../../core/mod.ts";
import { keyPaths, s3Config, s3Permissions } from "../shared/backup/s3/config.ts";
import { isS3Url } from "../shared/backup/s3/location.ts";
import { HttpClient, httpPermissions, readSecret, tlsFields } from "../shared/http/client.ts";
import { isKeyMissing, RecordCipher } from "../shared/storage/record_cipher.ts";
import { hasher } from "./kinds.ts";
import { contest, latestNodes, ownHistory, standAsWriter } from "./registry.ts";
import { SeedFile } from "./seed/file.ts";
import { folderStorage, httpStorage, type SeedStorage } from "./seed/storage.ts";

/** Maximum nodes dialled per round. */
const maxSought = 8;
const dialMs = 2000;
const missingKeyRemedy =
  "Add that key to this node's state keys, or set plugins.seed.encrypt to false on every node. " +
  "If the key is lost, delete the seed files; they will be rewritten.";
const deniedProblem = "reading it returns HTTP 403: no full node has written it yet, or this " +
  "node may not read it";

const isUrl = (location: string) => location.includes("://");

function isLocation(text: string): boolean {
  if (isS3Url(text)) return /^s3:\/\/[^/@:]+\/.*[^/]$/i.test(text);
  return !isUrl(text) || URL.canParse(text) && /^https?:\/\/[^/@?#]+\/[^?#]+$/.test(text);
}

const config = z.strictObject({
  location: z.string().min(1)
    .refine(
      isLocation,
      "must be a path, or an http://, https:// or s3:// URL with a file name and no " +
        "credentials or query",
    )
    .describe(
      "Location of the seed file: a path, s3://bucket/key, or a URL that supports GET and PUT. " +
        "Copies are written next to it.",
    ),
  interval: duration("30s", { minMs: 100 }).describe(
    "How often the seed file is read, and rewritten if anything has changed.",
  ),
  keep: z.int().min(1).max(20).default(5).describe("Number of recent versions kept as copies."),
  maxAge: duration("21d", { minMs: 1000 }).describe(
    "How long a seed file written by this node stays valid.",
  ),
  encrypt: z.boolean().default(false).describe(
    "Encrypt the files with the state key, if one is set. All nodes must then share that key.",
  ),
  tokenPath: z.string().optional().describe("Path of a file with the bearer token for the URL."),
  tokenEnv: z.string().optional().describe(
    "Environment variable with the bearer token for the URL, as an alternative to tokenPath.",
  ),
  ...tlsFields,
  s3: s3Config.prefault({}).describe("How to reach the bucket of an s3:// location."),
});

function storagePermissions(settings: z.output<typeof config>): Permissions {
  const { location, tokenPath, tokenEnv, caCertPath, certPath, keyPath } = settings;
  if (isS3Url(location)) return s3Permissions(settings.s3);
  if (!isUrl(location)) return { read: [dirname(location)], write: [dirname(location)] };
  return httpPermissions([location], [tokenPath, caCertPath, certPath, keyPath], tokenEnv);
}

/** The seed file plugin. */
const plugin: Plugin<SporeExchange> = definePlugin({
  name: "seed",
  summary: "Maintains a signed seed file outside the cluster, so that nodes can find the cluster " +
    "without a known address.",
  provides: sporeExchange,
  needs: {
    spores,
    identity,
    peers,
    settings,
    engine: maybe(coordination),
    keys: maybe(s3Credentials),
  },
  config: config.meta({
    "x-remote": ["location", "interval", "keep", "maxAge"],
  }),
  permissions: (config) => ({
    ...storagePermissions(config),
    net: true, // The nodes' addresses are only known from the file.
  }),
  async setup({ id, config, host, own, contribute, signal, needs }) {
    const { spores, engine, identity: { self }, settings: { baseDir } } = needs;
    const { location, keep, maxAge: maxAgeMs, tokenPath: path, tokenEnv: env } = config;
    const token = () => readSecret({ fields: ["tokenPath", "tokenEnv"], path, env, baseDir });
    await token();
    const cipher = RecordCipher.of(host, config.encrypt);
    for (const path of keyPaths(config.s3)) contribute(privatePaths, resolve(baseDir, path));
    const openStorage = async (): Promise<SeedStorage> => {
      if (!isUrl(location)) return folderStorage(resolve(baseDir, location), host, cipher);
      if (!isS3Url(location)) {
        return httpStorage(
          location,
          own(await HttpClient.open(host, config, baseDir)),
          token,
          cipher,
        );
      }
      const { bucketStorage } = await import("./seed/bucket.ts");
      const options = {
        host,
        config: config.s3,
        env: readEnvIfGranted,
        baseDir,
        provider: needs.keys,
      };
      return await bucketStorage(location, options, cipher);
    };
    const storage = await openStorage();
    const file = new SeedFile({
      host,
      spores,
      storage,
      cluster: self.cluster,
      keep,
      maxAgeMs,
    });
    const seed = new SeedExchange({ ...needs, id, host, storage, file });
    const running = seed.run(config.interval, signal);
    own({ [Symbol.asyncDispose]: () => running });
    if (engine !== undefined && maySignSpores("seed", { type: self.type, trust: spores.trust })) {
      own(
        standAsWriter(
          { host, engine, owner: self.id },
          id,
          (it) => seed.runAsWriter(it.signal),
        ),
      );
    }
    contribute(healthSources, () => seed.health());
    return seed;
  },
});
export default plugin;

interface SeedExchangeDependencies {
  readonly id: string;
  readonly host: Host;
  readonly spores: Spores;
  readonly identity: Identity;
  readonly peers: Peers;
  readonly engine: Coordination | undefined;
  readonly storage: SeedStorage;
  readonly file: SeedFile;
}

class SeedExchange implements SporeExchange {
  static {
    bindMethods(this);
  }

  readonly id: string;
  readonly tier = "seed";
  readonly #dependencies: SeedExchangeDependencies;
  readonly #turns = new SerialQueue(16, "exchanges with the seed file are already queued");
  readonly #attempted = new Condition();
  /** Not aborted while this node is the writer. */
  #leadership = AbortSignal.abort();
  #problem: string | undefined;
  #contest: string | undefined;

  constructor(dependencies: SeedExchangeDependencies) {
    this.id = dependencies.id;
    this.#dependencies = dependencies;
  }

  exchange(signal: AbortSignal): Promise<SporeExchangeResult> {
    const { host, file, storage: { location } } = this.#dependencies;
    return this.#turns.take(async () => {
      signal.throwIfAborted();
      const outcome = await file.read(signal);
      if (file.flaw !== undefined) host.emit(sporeRefused, { ...file.flaw, from: location });
      await this.#leaveAddress(signal);
      const sent = this.#leadership.aborted
        ? 0
        : await this.#write(anySignal(signal, this.#leadership));
      return { tier: "seed", partner: location, ...outcome, sent };
    });
  }

  /** Syncs with the file and dials missing nodes, until the signal aborts. */
  async run(intervalMs: number, signal: AbortSignal): Promise<void> {
    const { host } = this.#dependencies;
    for (let round = 0; !signal.aborted; round++) {
      await this.#attempt(signal);
      await Promise.all(this.#missed().map((id) => this.#seek(id, signal)));
      await backOff(host, { initial: 250, cap: intervalMs, least: 0.75 }, round, signal);
    }
  }

  /**
   * Makes this node the writer until the signal aborts. @throws on a failure, so that another node
   * can take over.
   */
  async runAsWriter(signal: AbortSignal): Promise<void> {
    this.#leadership = signal;
    await this.#attempt(signal);
    await this.#attempted.until(() => this.#problem !== undefined, signal).catch(() => {});
    this.#leadership = AbortSignal.abort();
    this.#contest = undefined;
    if (!signal.aborted) throw new MycnetError("unavailable", `the seed file: ${this.#problem}`);
  }

  health(): HealthReport {
    const { file, storage } = this.#dependencies;
    const denial = storage.isDenied?.() ? deniedProblem : undefined;
    const problem = this.#problem ?? file.flaw?.reason ?? denial ?? file.neglect;
    const reason = this.#contest ?? (problem && `the seed file ${storage.location}: ${problem}`);
    return reason === undefined ? { status: "healthy" } : { status: "degraded", reason };
  }

  async #attempt(signal: AbortSignal): Promise<void> {
    this.#problem = await this.exchange(signal).then(
      () => undefined,
      (error) => isKeyMissing(error) ? `${error.message}. ${missingKeyRemedy}` : textOf(error),
    );
    this.#attempted.changed();
  }

  async #write(signal: AbortSignal): Promise<number> {
    const { host, spores, engine, file } = this.#dependencies;
    // Read the revision first, so that a recovery in between cannot pair the old history with a new
    // revision.
    const { revision } = await engine!.read("spores", { key: "network", signal });
    const history = await ownHistory(engine!, signal);
    const reason = contest(spores.table, history);
    if (reason !== undefined && reason !== this.#contest) {
      host.log.error("Not writing the seed file.", { reason });
      host.emit(historyContested, { reason });
    }
    this.#contest = reason;
    if (reason !== undefined) return 0;
    const written = await file.write(history, revision, signal);
    await file.reencode(signal);
    return written;
  }

  async #leaveAddress(signal: AbortSignal): Promise<void> {
    const { spores, storage, identity: { self } } = this.#dependencies;
    const own = spores.table.tier("latent").get(`node/${self.id}`)?.spore;
    if (own?.type !== "sclerotia") return;
    const [left] = await storage.read(`.at-${self.id}`, signal) ?? [];
    if (encode(left).toHex() !== encode(own.signed).toHex()) {
      await storage.write(`.at-${self.id}`, [own.signed], signal);
    }
  }

  /**
   * The nodes to dial. Full nodes dial each other. A node with no link to a full node dials any
   * node, preferring full ones.
   */
  #missed(): string[] {
    const { host, spores, peers, file, identity: { self } } = this.#dependencies;
    const isLost = !peers.links().some(({ peer }) => peer.type === "sclerotia");
    if (!isLost && self.type !== "sclerotia") return [];
    const nodes = new Map<string, { readonly type: string }>(latestNodes(spores.table));
    for (const id of file.unverifiedNodes) nodes.set(id, { type: "sclerotia" });
    return [...nodes]
      .filter(([id, { type }]) => peers.link(id) === undefined && (isLost || type === "sclerotia"))
      .map(([id, { type }]) => ({ id, order: host.random() + (type === "sclerotia" ? 0 : 0.8) }))
      .sort((a, b) => a.order - b.order).slice(0, maxSought).map(({ id }) => id);
  }

  /** Dials a node. Never rejects: an unreachable node is tried in another round. */
  async #seek(id: string, signal: AbortSignal): Promise<void> {
    const { spores, peers, storage } = this.#dependencies;
    const left = await storage.read(`.at-${id}`, signal).catch(() => undefined);
    const spore = readSpore(left?.[0], hasher);
    if (spore?.key === `node/${id}`) {
      await spores.merge("latent", [spore.signed], `${storage.location}.at-${id}`);
    }
    for (const address of latestNodes(spores.table).get(id)?.addresses.slice(0, 4) ?? []) {
      if (peers.link(id) !== undefined || signal.aborted) return;
      await peers.connect(address, { signal, timeoutMs: dialMs }).catch(() => {});
    }
  }
}
