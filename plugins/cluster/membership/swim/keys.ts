/**
 * Loads, persists and rotates gossip keys.
 *
 * A keyring file is a JSON array of base64 keys with the primary key first, as in Serf.
 * `mycnet init` creates it. When the running cluster changes its keys, the file is rewritten
 * atomically and readable only by its owner, so a restart uses the current keys. A key in the
 * configuration is never rewritten: changes then last until the restart, and a warning is logged.
 */
import { resolve } from "node:path";
import { type GossipKeyring, maxKeys } from "@mycnet/protocols/swim";
import {
  bindMethods,
  type GossipKeys,
  type Host,
  MycnetError,
  parseJsonc,
  type Settings,
  textOf,
} from "../../../../core/mod.ts";
import { checkFormat } from "../../../shared/storage/formats.ts";
import {
  clusterPaths,
  privateMode,
  readSecret,
  writeFileAtomic,
  writeSecret,
} from "../../../shared/storage/state_files.ts";
import { formatKey, parseKey } from "./key_text.ts";

/** The key settings of the plugin's configuration. */
interface KeyConfig {
  readonly encryptKey?: string | undefined;
  readonly keyringPath?: string | undefined;
  readonly insecure: boolean;
}

/** Supplies this node's gossip keys, and persists changes to them. */
export interface KeySource {
  /** The keys at startup, primary first. Empty if gossip is unencrypted. */
  readonly keys: readonly Uint8Array[];
  /** Persists a changed keyring. Resolves to false if the write failed. */
  changed(ring: GossipKeyring): Promise<boolean>;
  /** Resolves when all pending writes have ended. */
  settled(): Promise<void>;
}

/**
 * Loads the keys from the configuration or the keyring file.
 * @throws {MycnetError} `gossip_key_missing` if there is no key and `insecure` is not set,
 * `config_invalid` for a damaged file.
 */
export async function loadKeys(
  config: KeyConfig,
  { stateDir, baseDir }: Pick<Settings, "stateDir" | "baseDir">,
  host: Host,
): Promise<KeySource> {
  if (config.insecure) {
    host.log.warn("Gossip is unencrypted: anyone who can reach its port can take part.");
    const changed = () => Promise.resolve(true);
    return { keys: [], changed, settled: () => Promise.resolve() };
  }
  if (config.encryptKey !== undefined) {
    return {
      keys: [parseKey(config.encryptKey)!], // The schema has checked it.
      changed() {
        host.log.warn(
          "Gossip keys changed, but the key is set in the configuration; update it before " +
            "restarting.",
        );
        return Promise.resolve(true); // There is nothing for this node to write.
      },
      settled: () => Promise.resolve(),
    };
  }
  const path = config.keyringPath === undefined
    ? clusterPaths(stateDir).gossipKeyring
    : resolve(baseDir, config.keyringPath);
  // A file at a configured path is not encrypted, because Serf agents may read it too.
  const write = config.keyringPath === undefined
    ? (text: string) => writeSecret(path, text, host)
    : (text: string) => writeFileAtomic(path, text, privateMode, host.id().slice(0, 8));
  return new KeyringFile(path, await readKeys(path), write, host);
}

async function readKeys(path: string): Promise<Uint8Array[]> {
  const text = await readSecret(path);
  if (text === undefined) {
    throw new MycnetError(
      "gossip_key_missing",
      `no gossip key: ${path} does not exist`,
    );
  }
  const damaged = (why: string) =>
    new MycnetError("config_invalid", `${why}; expected a JSON array of base64 keys`, {
      remedy: "Restore the file, or copy it from another node of the cluster.",
    });
  const value = await parseJsonc(text, path).catch((error) => {
    throw damaged(textOf(error));
  });
  checkFormat("gossip.keyring", path, Object(value).version);
  if (!Array.isArray(value) || value.length === 0) throw damaged(`${path}: no keys found`);
  if (value.length > maxKeys) throw damaged(`${path}: more than ${maxKeys} keys`);
  return value.map((entry, at) => {
    const key = typeof entry === "string" ? parseKey(entry) : undefined;
    if (key === undefined) throw damaged(`${path}: key ${at + 1} is not 16, 24 or 32 bytes`);
    return key;
  });
}

class KeyringFile implements KeySource {
  readonly keys: readonly Uint8Array[];
  readonly #path: string;
  readonly #save: (text: string) => Promise<void>;
  readonly #host: Host;
  #wanted: string | undefined;
  #writing: Promise<boolean> | undefined;

  constructor(
    path: string,
    keys: readonly Uint8Array[],
    save: (text: string) => Promise<void>,
    host: Host,
  ) {
    this.#path = path;
    this.keys = keys;
    this.#save = save;
    this.#host = host;
  }

  changed(ring: GossipKeyring): Promise<boolean> {
    this.#wanted = `${JSON.stringify(ring.keys.map(formatKey), null, 2)}\n`;
    return this.#writing ??= this.#write();
  }

  async settled(): Promise<void> {
    await this.#writing;
  }

  /** Writes the latest ring, and again if it changed meanwhile. */
  async #write(): Promise<boolean> {
    let isKept = true;
    while (this.#wanted !== undefined) {
      const text = this.#wanted;
      this.#wanted = undefined;
      try {
        await this.#save(text);
        isKept = true;
        this.#host.log.info("Gossip keys changed.", { path: this.#path });
      } catch (error) {
        isKept = false;
        this.#host.log.error(
          "Failed to save the changed gossip keys; they will be lost on restart.",
          {
            path: this.#path,
            error: textOf(error),
          },
        );
      }
    }
    this.#writing = undefined;
    return isKept;
  }
}

/** The delay before a new key becomes primary. Other nodes learn it over their links meanwhile. */
const installMs = 2000;
/** How long the old keys are still accepted after that. */
const farewellMs = 10_000;
/** The retry delay after a failed write of the keys. */
const rewriteMs = 60_000;

/**
 * Rotates to a single new key in stages, so that members can always decrypt each other's messages.
 */
export class KeyReplacement implements GossipKeys, Disposable {
  static {
    bindMethods(this);
  }

  readonly #host: Host;
  readonly #ring: GossipKeyring;
  readonly #changed: () => Promise<boolean>;
  readonly #stop = new AbortController();

  /** @param changed Persists the keyring after each change. Resolves to whether that succeeded. */
  constructor(host: Host, ring: GossipKeyring, changed: () => Promise<boolean>) {
    this.#host = host;
    this.#ring = ring;
    this.#changed = changed;
  }

  get keys(): readonly string[] {
    return this.#ring.keys.map(formatKey);
  }

  async replace(text: string): Promise<void> {
    const ring = this.#ring;
    const key = parseKey(text);
    if (ring.keys.length === 0) return;
    if (key === undefined) throw new MycnetError("invalid_argument", "not a valid gossip key");
    const former = ring.keys.filter((it) => formatKey(it) !== text);
    if (former.length >= maxKeys) ring.remove(former.pop()!);
    ring.add(key);
    void this.#changed();
    await this.#host.sleep(installMs, this.#stop.signal);
    ring.use(key);
    void this.#changed();
    await this.#host.sleep(farewellMs, this.#stop.signal);
    for (const old of former) ring.remove(old);
    while (!await this.#changed()) await this.#host.sleep(rewriteMs, this.#stop.signal);
  }

  [Symbol.dispose](): void {
    this.#stop.abort(new MycnetError("closed", "gossip is stopping on this node"));
  }
}
