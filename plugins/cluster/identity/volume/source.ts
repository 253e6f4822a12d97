/**
 * Two shared folders as a source of trust: a node may be whatever its mounts let it read.
 *
 * The private folder has `root.json`, the root store, and the secret with which sclerotia join. The
 * shared one has `ca.pem` and the secret of all other nodes. Writers hold a lock in the private one.
 */
import type { EnrolRequest } from "@mycnet/protocols/joining";
import { createHash, timingSafeEqual } from "node:crypto";
import { join, resolve } from "node:path";
import { type Host, jsonFields, MycnetError, textOf } from "../../../../core/mod.ts";
import { checkFormat, formatVersions } from "../../../shared/storage/formats.ts";
import {
  privateMode,
  publicMode,
  readTextIfExists,
  writeFileAtomic,
} from "../../../shared/storage/state_files.ts";
import { json, lockFolder } from "../authority.ts";
import {
  rootEntries,
  type RootFiles,
  type TrustSource,
  type Versioned,
  type Workload,
} from "../enrolment/trust_source.ts";
import type { VolumeConfig } from "./config.ts";

/** The {@linkcode TrustSource} of a container with shared volumes. */
export class VolumeSource implements TrustSource {
  readonly method = "volume";
  readonly places: TrustSource["places"];
  readonly #host: Host;
  readonly #self: Omit<Workload, "tags">;
  readonly #seeds: readonly string[];
  readonly #lock: string;
  readonly #secrets: { readonly sclerotia: string; readonly others: string };

  /** @param self the node that this process is configured to be. */
  constructor(host: Host, self: Omit<Workload, "tags">, config: VolumeConfig, baseDir: string) {
    const [own, shared] = [config.privateDir, config.sharedDir].map((it) => resolve(baseDir, it));
    if (own === shared) {
      const message =
        "plugins.volume-join.privateDir: must differ from sharedDir, which workers read";
      throw new MycnetError("config_invalid", message);
    }
    this.#host = host;
    this.#self = self;
    this.#seeds = config.seeds;
    this.#lock = join(own, "lock");
    this.#secrets = { sclerotia: join(own, "join.secret"), others: join(shared, "join.secret") };
    this.places = { root: join(own, "root.json"), authorities: join(shared, "ca.pem") };
  }

  claim(): Promise<Workload> {
    return Promise.resolve({ ...this.#self, tags: {} });
  }

  credential(): Promise<string> {
    return this.#secretOf(this.#self.type);
  }

  async verify(
    { credential, id, type }: Pick<EnrolRequest, "credential" | "id" | "type">,
  ): Promise<Workload> {
    const [given, expected] = [credential, await this.#secretOf(type)]
      .map((it) => createHash("sha256").update(it).digest());
    if (timingSafeEqual(given, expected)) return { id, type, tags: {} };
    throw new MycnetError("permission_denied", `the join secret is not that of a ${type}`, {
      remedy: "Mount the same volumes as the sclerotia do.",
    });
  }

  async root(): Promise<Versioned<RootFiles>> {
    const { root: path } = this.places;
    // Only sclerotia call this, and periodically, so a deleted secret is soon replaced.
    for (const secret of Object.values(this.#secrets)) {
      const { value, replace } = await this.#read(secret, privateMode);
      if (value === "") await replace(this.#host.randomBytes(32).toHex());
    }
    const { value: text, replace } = await this.#read(path, privateMode);
    const fields = jsonFields(text);
    checkFormat("root.json", path, fields.version);
    const entries = rootEntries.flatMap((it) =>
      typeof fields[it] === "string" ? [[it, fields[it]]] : []
    );
    if (text !== "" && entries.length === 0) {
      throw new MycnetError("unavailable", `${path} is corrupted`, {
        remedy: "Restore it from a backup.",
      });
    }
    return {
      value: Object.fromEntries(entries),
      replace: (files) => replace(json({ ...files, version: formatVersions["root.json"] })),
    };
  }

  authorities(): Promise<Versioned<string>> {
    return this.#read(this.places.authorities, publicMode);
  }

  issuers(): Promise<readonly string[]> {
    const drawn = this.#seeds.map((address) => ({ address, order: this.#host.random() }));
    return Promise.resolve(drawn.sort((a, b) => a.order - b.order).map((it) => it.address));
  }

  running(): Promise<readonly string[]> {
    return Promise.resolve(this.#seeds); // This node's own address refuses, as it does not listen yet.
  }

  async #secretOf(type: Workload["type"]): Promise<string> {
    const path = type === "sclerotia" ? this.#secrets.sclerotia : this.#secrets.others;
    const secret = (await this.#read(path, privateMode)).value.trim();
    if (secret !== "") return secret;
    throw new MycnetError("unavailable", `${path} does not exist yet`, {
      remedy: "A sclerotium creates it. Check that the nodes mount the same volume there.",
    });
  }

  /** Reads a file, which counts as empty if it is missing. */
  async #read(path: string, mode: number): Promise<Versioned<string>> {
    const read = async () => await readTextIfExists(path) ?? "";
    const fail = (cause: unknown): never => {
      throw new MycnetError("unavailable", `cannot use ${path}: ${textOf(cause)}`, {
        cause,
        remedy:
          "Mount the volume, and run all nodes as the same user. Sclerotia must be able to write.",
      });
    };
    const value = await read().catch(fail);
    const swap = async (next: string) => {
      using _lock = await lockFolder(this.#lock);
      if (await read() !== value) return false;
      await writeFileAtomic(path, next, mode, this.#host.randomBytes(4).toHex());
      return true;
    };
    return { value, replace: (next) => swap(next).catch(fail) };
  }
}
