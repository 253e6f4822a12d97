/**
 * The `settings` plugin, which parses `mycnet.node` and `mycnet.profiles`. Missing values come from
 * the state folder that `mycnet init` created.
 *
 * Settings are a plugin so that other plugins depend on them by capability, and a changed setting
 * restarts exactly those plugins.
 */
import { isNodeId, isNodeType, type NodeType, nodeTypes } from "@mycnet/protocols/identity";
import type { ProfileOverrides } from "@mycnet/protocols/negotiation";
import { resolve } from "node:path";
import { z } from "zod";
import {
  advertiseField,
  bindField,
  boundedInt,
  definePlugin,
  duration,
  errorFields,
  type Host,
  jsonFields,
  live,
  type Logger,
  minMemoryLimitBytes,
  MycnetError,
  nonEmptyString,
  parseByteSize,
  type Plugin,
  privatePaths,
  reloadGuards,
  type Settings,
  settings,
  settingsChanged,
  stringUpTo,
} from "../../../core/mod.ts";
import type { NodeConfig } from "../../../core/node/config/options.ts";
import { checkFormat, type Format } from "../../shared/storage/formats.ts";
import { blockCodec, blockCodecNames, loadBlockCodec } from "../../shared/encoding/block_codecs.ts";
import { keyPermissions } from "../../shared/storage/sealing.ts";
import {
  clusterPaths,
  entriesIn,
  nodePaths,
  readTextIfExists,
} from "../../shared/storage/state_files.ts";
import type { ProfilesConfig } from "../../../core/node/config/options.ts";
import { type FixedSettings, settingsChecks } from "../../shared/node/settings_checks.ts";

// `mycnet.profiles`: overrides of the link profiles in protocols/negotiation.

/** `a-b` for every two types, in either order. */
const pairs = nodeTypes.flatMap((a: NodeType) => nodeTypes.map((b: NodeType) => `${a}-${b}`));

const adaptationLevel = z.enum(["standard", "minimal"]);

const override = z.lazy(() =>
  z.strictObject({
    encryption: z.enum(["minimal", "standard", "high"]).optional()
      .describe("Minimum encryption level; high also signs messages. Links below it are refused."),
    compression: z.enum(["none", "low", "medium", "high"]).optional()
      .describe("Compression level."),
    compressions: z.array(z.enum(["zstd", ...blockCodecNames, "none"])).max(8).optional()
      .describe(
        "Compression algorithms in order of preference.",
      ),
    transports: z.array(
      z.string().regex(/^[a-z][a-z0-9+.-]{0,31}$/, "must be a scheme, such as quic"),
    )
      .min(1).max(8).optional()
      .describe(
        "Transports in order of preference. The others remain as fallbacks. Default: quic, tls, tcp.",
      ),
    reliability: z.enum(["best-effort", "high", "guaranteed"]).optional()
      .describe("Minimum delivery guarantee for messages."),
    validation: z.enum(["basic", "standard", "strict"]).optional()
      .describe(
        "Input validation. basic checks framing, sizes and flow control; standard also that each " +
          "frame matches its request; strict also a message's class, source and target.",
      ),
    negotiationEnabled: z.boolean().optional()
      .describe("Whether the link adapts with proposals from both ends, instead of from one."),
    adaptation: z.strictObject({
      base: adaptationLevel.default("standard").describe(
        "The mode without pressure: standard compresses as configured, minimal sends the fewest bytes.",
      ),
      fallback: adaptationLevel.default("minimal").describe(
        "The mode under sustained network pressure.",
      ),
      strategy: z.enum(["capability-based", "latency-based", "bandwidth-based"])
        .describe(
          "When and how far the link falls back. latency-based reacts first and compresses up to " +
            "medium; the others compress up to high, and bandwidth-based also batches.",
        ),
    }).optional()
      .describe("Renegotiates compression and batching on the live link."),
  })
);

/** The fields of `profiles.wan`, which applies between datacenters. */
const wanFields = ["compression", "compressions", "adaptation"];

/** The schema of `mycnet.profiles`. */
const overridesSchema: z.ZodType<ProfileOverrides, ProfilesConfig> = z.partialRecord(
  z.enum([...pairs, "wan"]),
  override,
).superRefine(({ wan = {} }, context) => {
  for (const field of Object.keys(wan).filter((it) => !wanFields.includes(it))) {
    const message = `set it for a pair of node types; wan takes only ${wanFields.join(", ")}`;
    context.addIssue({ code: "custom", path: ["wan", field], message });
  }
}) as unknown as z.ZodType<ProfileOverrides, ProfilesConfig>;

function namedCodecs(profiles: ProfileOverrides): string[] {
  const named = Object.values(profiles).flatMap((it) => it?.compressions ?? []);
  return blockCodecNames.filter((it) => named.includes(it));
}

/** Loads the compression libraries that the profiles name. One that fails is not offered. */
async function loadCompressions(profiles: ProfileOverrides, log: Logger): Promise<void> {
  for (const algorithm of namedCodecs(profiles)) {
    await loadBlockCodec(algorithm).catch((error) => {
      const fields = { algorithm, ...errorFields(error) };
      log.warn("Failed to load a compression library; links will not use it.", fields);
    });
  }
}

/** Returns a function that changes the profiles: at once, or when their libraries have loaded. */
function profileSetter(
  settings: { profiles: ProfileOverrides },
  host: Host,
): (profiles: ProfileOverrides) => Promise<void> {
  let latest = settings.profiles;
  return async (profiles) => {
    latest = profiles;
    const isLoaded = namedCodecs(profiles).every((it) => blockCodec(it) !== undefined);
    if (!isLoaded) await loadCompressions(profiles, host.log);
    if (latest !== profiles) return;
    settings.profiles = profiles;
    if (!isLoaded) host.emit(settingsChanged, undefined);
  };
}

const name = z.string().refine(isNodeId, "must be 1 to 63 characters from a-z 0-9 . _ -");
const address = bindField();

/** Returns the bytes of `node.memoryLimit`, or NaN if it is not a size. */
function bytesOf(limit: string | number): number {
  return typeof limit === "number" ? limit : parseByteSize(limit) ?? NaN;
}

/** Returns the lower of the configured and the measured memory limit, if there is any. */
function memoryLimitOf(configured: string | number | undefined, host: Host): number | undefined {
  const measured = host.resources?.()?.memoryBytes;
  // A smaller container works, because the kernel can reclaim the pages of the executable.
  const available = measured === undefined ? undefined : Math.max(measured, minMemoryLimitBytes);
  if (configured === undefined) return available;
  if (available === undefined || bytesOf(configured) <= available) return bytesOf(configured);
  host.log.warn("node.memoryLimit exceeds the available memory; using that as the limit.", {
    memoryLimit: configured,
    limitBytes: available,
    remedy: "Lower or remove the setting, or give the process more memory.",
  });
  return available;
}

/** The schema of `mycnet.node`. */
const nodeSettings = z.strictObject({
  id: name.optional()
    .describe(
      "The node's id. Default: the only node in the state folder, otherwise the host name.",
    ),
  type: z.enum(nodeTypes as ["sclerotia", "rhizomorph", "hyphae"]).optional()
    .describe(
      "The node's type: sclerotia (full node), rhizomorph (worker node) or hyphae (client " +
        "node). Default: the type it was issued with, otherwise sclerotia.",
    ),
  cluster: name.optional()
    .describe("The cluster's id. Default: the cluster in the state folder, otherwise local."),
  bindAddress: z.union([address, z.literal(false)]).optional()
    .describe(
      "The address that transports listen on, or false to not listen. Default: 0.0.0.0:7000, " +
        "or false for hyphae.",
    ),
  advertiseAddress: advertiseField().optional().describe(
    "The address that other nodes use to reach this node.",
  ),
  datacenter: stringUpTo(63).optional().describe(
    "The node's datacenter. Calls prefer servers in the same datacenter.",
  ),
  rack: stringUpTo(63).optional().describe(
    "The node's rack: a failure domain within the datacenter.",
  ),
  machine: nonEmptyString(63).optional().describe(
    "The node's machine: a failure domain within the rack. Default: MYCNET_MACHINE, otherwise " +
      "Linux's boot id, otherwise the host name.",
  ),
  capacity: z.strictObject({
    cpus: z.number().positive().optional(),
    memoryBytes: z.number().nonnegative().optional(),
    diskBytes: z.number().nonnegative().optional(),
  }).optional().describe("The node's resource capacity."),
  memoryLimit: z.union([stringUpTo(32), z.number().positive()])
    .refine((it) => bytesOf(it) >= minMemoryLimitBytes, {
      error: ({ input }) =>
        Number.isNaN(bytesOf(input as string | number))
          ? 'must be a size such as "512Mi", with the unit Ki, Mi, Gi, Ti, k, M, G or T, or a ' +
            "number of bytes without quotes"
          : 'must be a size of at least "192Mi"',
    })
    .optional().describe(
      'The memory that the process may use, such as "512Mi" or "2Gi". The node sizes its caches ' +
        "from it, and refuses new work close to it. Default and maximum: the container's " +
        "limit, or the machine's memory.",
    ),
  metadata: z.record(stringUpTo(63), stringUpTo(255))
    .refine((it) => Object.keys(it).length <= 32, "must have at most 32 labels").default({})
    .describe("Free-form labels."),
  maxConnections: boundedInt(1, 100_000).default(1000).describe(
    "Maximum total number of links. Full nodes and hosts of shards always get a link to each " +
      "other, which displaces another.",
  ),
  connectionTimeout: duration("5s").describe("Timeout for dialling and for the handshake."),
  stateDir: z.string().default(".mycnet")
    .describe("The folder for keys and persistent state."),
  ephemeral: z.boolean().default(false).describe(
    "Set it if the node is replaced under a new id, as a pod of a Deployment is. The cluster then " +
      "keeps no durable data on it, and does not wait for its return.",
  ),
  supervised: z.boolean().optional().describe(
    "Whether a supervisor restarts this process when it exits with code 75. Default: " +
      "detected by `mycnet node`.",
  ),
});

/** The plugin's configuration: the `node` and `profiles` sections, and the base folder. */
/** The port of a node's links, unless `node.bindAddress` is set. */
export const defaultLinkPort = 7000;

const settingsConfig = z.strictObject({
  node: nodeSettings.prefault({ connectionTimeout: undefined }),
  profiles: overridesSchema.default({}),
  baseDir: z.string(),
  defaultPort: z.int().default(defaultLinkPort),
});

/** The cluster id, node id and node type found in a state folder. */
interface StateFolder {
  readonly cluster?: string;
  readonly id?: string;
  readonly type?: NodeType;
}

/** Returns the ids of the nodes in a state folder. Other entries are ignored. */
async function nodesIn(folder: string): Promise<string[]> {
  const entries = await entriesIn(folder);
  return entries.filter((it) => !it.isFile && isNodeId(it.name)).map((it) => it.name);
}

/**
 * Reads one field of a JSON file in the state folder. Undefined if the file does not exist.
 * @throws `identity_invalid` if the value is invalid.
 */
async function readField<T>(
  format: Format,
  path: string,
  field: string,
  sound: (value: unknown) => value is T,
): Promise<T | undefined> {
  const text = await readTextIfExists(path);
  if (text === undefined) return undefined;
  const { version, [field]: value } = jsonFields(text);
  checkFormat(format, path, version);
  if (sound(value)) return value;
  throw new MycnetError("identity_invalid", `${path} is corrupted: invalid "${field}"`, {
    remedy: "Restore the file, or create the node again with `mycnet init`.",
  });
}

async function readState(stateDir: string, given: string | undefined): Promise<StateFolder> {
  const ids = given === undefined ? await nodesIn(clusterPaths(stateDir).nodes) : [given];
  if (ids.length > 1) {
    const some = ids.slice(0, 5).join(", ");
    throw new MycnetError(
      "config_invalid",
      `node.id: ${stateDir} contains ${ids.length} nodes ` +
        `(${some}${ids.length > 5 ? ", ..." : ""})`,
      { remedy: "Select one with node.id in the configuration or with --id." },
    );
  }
  const [id] = ids;
  const cluster = await readField(
    "cluster.json",
    clusterPaths(stateDir).cluster,
    "cluster",
    isNodeId,
  );
  if (id === undefined) return { cluster };
  const type = await readField("node.json", nodePaths(stateDir, id).node, "type", isNodeType);
  return { cluster, id, type };
}

/** Returns the host name with invalid characters replaced, or `"node"` if it is unavailable. */
export function hostId(): string {
  let name = "";
  try {
    name = Deno.hostname();
  } catch {
    // Without the permission, use the fallback.
  }
  const id = name.toLowerCase().replaceAll(/[^a-z0-9._-]/g, "-").slice(0, 63);
  return /^\.{0,2}$/.test(id) ? "node" : id;
}

/** Whether a state folder holds a cluster's identity. False without permission to read it. */
export async function hasKeys(stateDir: string): Promise<boolean> {
  try {
    return await readTextIfExists(clusterPaths(stateDir).cluster) !== undefined;
  } catch (error) {
    if (error instanceof Deno.errors.NotCapable) return false;
    throw error;
  }
}

/** Returns the type that the plugin will find. It reports a folder that cannot be read itself. */
export async function nodeTypeOf(
  { id, type, stateDir = ".mycnet" }: NodeConfig = {},
  baseDir: string,
): Promise<NodeType> {
  try {
    return type ?? (await readState(resolve(baseDir, stateDir), id)).type ?? "sclerotia";
  } catch {
    return "sclerotia";
  }
}

/** Returns the state folder of the node that runs this one with `--workers`, if there is one. */
function enclosingStateDirs({ id, stateDir }: FixedSettings): string[] {
  const outer = resolve(stateDir, "../..");
  const isInside = /-w\d+$/.test(id) && stateDir === resolve(clusterPaths(outer).workers, id);
  return isInside ? [outer] : [];
}

async function fixedSettingsOf(config: z.output<typeof settingsConfig>): Promise<FixedSettings> {
  const { node, baseDir, defaultPort } = config;
  const stateDir = resolve(baseDir, node.stateDir);
  const complete = node.id !== undefined && node.cluster !== undefined && node.type !== undefined;
  const state: StateFolder = complete ? {} : await readState(stateDir, node.id);
  const type = node.type ?? state.type ?? "sclerotia";
  const bindAddress = node.bindAddress ?? (type === "hyphae" ? false : `0.0.0.0:${defaultPort}`);
  return {
    id: node.id ?? state.id ?? hostId(),
    type,
    cluster: node.cluster ?? state.cluster ?? "local",
    bindAddress: bindAddress === false ? undefined : bindAddress,
    stateDir,
    baseDir,
  };
}

/** Provides the node's settings. It always runs, and `createNode` configures it. */
export const settingsPlugin: Plugin<Settings> = definePlugin({
  name: "settings",
  summary: "Provides the node's settings.",
  provides: settings,
  needs: { checks: live(settingsChecks) },
  config: settingsConfig.meta({
    "x-remote": [
      "node.id",
      "node.type",
      "node.cluster",
      "node.bindAddress",
      "node.advertiseAddress",
      "node.datacenter",
      "node.rack",
      "node.machine",
      "node.capacity",
      "node.memoryLimit",
      "node.metadata",
      "node.maxConnections",
      "node.connectionTimeout",
      "node.supervised",
      "profiles.*.compression",
      "profiles.*.compressions",
      "profiles.*.reliability",
      "profiles.*.validation",
      "profiles.*.negotiationEnabled",
      "profiles.*.adaptation",
      "node.stateDir",
      "baseDir",
    ],
  }),
  permissions({ node, baseDir }) {
    const stateDir = resolve(baseDir, node.stateDir);
    const { read, env } = keyPermissions();
    return {
      read: [stateDir, ...read],
      write: [stateDir],
      env,
      ...(node.id === undefined ? { sys: ["hostname"] } : {}),
    };
  },
  async setup(scope) {
    const { node, profiles } = scope.config;
    await loadCompressions(profiles, scope.host.log);
    const fixed = await fixedSettingsOf(scope.config);
    const { stateDir } = fixed;
    // Not the folder itself: other files that users put there may be shared.
    for (const folder of [stateDir, ...enclosingStateDirs(fixed)]) {
      for (const path of Object.values(clusterPaths(folder))) scope.contribute(privatePaths, path);
    }
    // A client holds no copy and no vote.
    const detectedMachine = fixed.type === "hyphae" ? undefined : scope.host.machineName?.();
    const settings = {
      ...fixed,
      ...changeableOf(node, detectedMachine),
      ephemeral: node.ephemeral,
      memoryLimitBytes: memoryLimitOf(node.memoryLimit, scope.host),
      connectionTimeoutMs: node.connectionTimeout,
      profiles,
    };
    scope.contribute(reloadGuards, {
      async check(next: typeof scope.config) {
        if (unchangeable(next) === unchangeable(scope.config)) return;
        const wanted = await fixedSettingsOf(next);
        for (const check of scope.needs.checks) await check(wanted);
      },
    });
    const setProfiles = profileSetter(settings, scope.host);
    scope.onReconfigure((next, wanted = next) => {
      if (unchangeable(next) !== unchangeable(scope.config)) return false;
      // The new address to advertise may lead to a port that is not open yet.
      const isPortPending = wanted.node.bindAddress !== node.bindAddress;
      if (isPortPending && next.node.advertiseAddress !== settings.advertiseAddress) return false;
      settings.connectionTimeoutMs = next.node.connectionTimeout;
      Object.assign(settings, changeableOf(next.node, detectedMachine));
      void setProfiles(next.profiles);
      const limitBytes = memoryLimitOf(next.node.memoryLimit, scope.host);
      if (limitBytes !== settings.memoryLimitBytes) {
        settings.memoryLimitBytes = limitBytes;
        scope.host.log.info(
          "The memory limit has changed. Work is accepted or refused by it from now on; cache " +
            "sizes and heap flags may wait for the next start.",
          { limitBytes },
        );
      }
      scope.host.emit(settingsChanged, undefined);
      return true;
    });
    return settings;
  },
});

/** The settings that change without a restart: they are advertised, or apply to new links. */
const changeable = [
  "advertiseAddress",
  "datacenter",
  "rack",
  "machine",
  "capacity",
  "metadata",
  "maxConnections",
  "supervised",
] as const;

function changeableOf(
  node: z.output<typeof nodeSettings>,
  detectedMachine: string | undefined,
): Pick<Settings, typeof changeable[number]> {
  const { advertiseAddress, datacenter, rack, capacity, metadata, maxConnections, supervised } =
    node;
  return {
    supervised,
    advertiseAddress,
    datacenter,
    rack,
    machine: node.machine ?? detectedMachine,
    capacity: capacity as Settings["capacity"],
    metadata,
    maxConnections,
  };
}

/** Serializes the settings whose change needs a restart, for comparison. */
function unchangeable({ node, profiles: _, ...others }: z.output<typeof settingsConfig>): string {
  const rest = Object.entries(node).filter(([key]) =>
    ![...changeable, "memoryLimit", "connectionTimeout"].includes(key)
  );
  return JSON.stringify([rest.sort(), others]);
}
