/**
 * Finds the type and tags that the cluster last gave a node id, so that inviting it again keeps them.
 *
 * The node may have been off for months, and any full node may have certified it. So the inviting
 * node reads its own records and asks the other full nodes for theirs. The invited machine is never
 * asked.
 */
import { isNodeId, type NodeType } from "@mycnet/protocols/identity";
import { z } from "zod";
import {
  defineMessage,
  type Messenger,
  MycnetError,
  type Peers,
  type Policy,
} from "../../../../core/mod.ts";
import { namesIn } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import { enrolmentTag } from "../../../shared/certificates/enrolled.ts";
import { type LastName, lastNamesOf } from "../../../shared/certificates/last_names.ts";
import { operatorTags } from "../../../shared/certificates/operator.ts";
import { nodePaths, readTextIfExists } from "../../../shared/storage/state_files.ts";
import type { Grant } from "../renewal/grants.ts";

/** How long another full node has to answer, in ms. */
const answerMs = 3000;
/** Tags that say how a certificate was obtained, and so do not pass to one from a token. */
const originTags: readonly string[] = [enrolmentTag, ...Object.keys(operatorTags)];

const grantsSchema = z.array(z.object({
  type: z.enum(["sclerotia", "rhizomorph", "hyphae"]),
  tags: z.record(z.string(), z.string()).optional(),
  claim: z.number().optional(),
})).max(16);
const grantsOf = defineMessage(
  "certificate.renew/grants",
  z.string().refine(isNodeId),
  grantsSchema,
);

type Tags = NonNullable<Grant["tags"]>;

/** What a token gives the machines that join with it. */
export interface Rights {
  readonly type: NodeType;
  readonly tags: Tags;
}

export interface KnownGrantsDependencies {
  readonly stateDir: string;
  readonly peers: Pick<Peers, "list">;
  readonly messenger: Pick<Messenger, "handle" | "request">;
  readonly policy: Policy;
  readonly lastNames: Iterable<LastName>;
  readonly issued: Iterable<(id: string) => Grant | undefined>;
}

/** Looks up grants in the cluster, and answers the lookups of other full nodes. */
export class KnownGrants implements Disposable {
  readonly #dependencies: KnownGrantsDependencies;
  readonly #handler: Disposable;

  constructor(dependencies: KnownGrantsDependencies) {
    this.#dependencies = dependencies;
    this.#handler = dependencies.messenger.handle(grantsOf, (id, { from }) => {
      if (from.type !== "sclerotia") {
        throw new MycnetError("permission_denied", "only full nodes may look up certificates");
      }
      return this.#ownRecords(id);
    });
  }

  /**
   * Returns the rights of a token for one id: the given ones, or else those that the id has.
   * @throws `invalid_argument` if there is no record, and a default could free a confined node.
   */
  async rightsOf(id: string, type: NodeType | undefined, tags: Tags | undefined): Promise<Rights> {
    if (type !== undefined && tags !== undefined) return { type, tags };
    const { policy } = this.#dependencies;
    const known = await this.#latest(id);
    if (known === undefined && type === undefined && policy.digest !== undefined) {
      throw new MycnetError("invalid_argument", `type: no reachable full node knows "${id}"`, {
        remedy: "Check the id. For a new node, pass --type, and --tag if a rule should confine it.",
      });
    }
    const granted = type ?? known?.type ?? "sclerotia";
    const hasLostTags = known !== undefined && known.tags === undefined;
    if (tags === undefined && hasLostTags && policy.isConfined({ id, type: granted })) {
      throw new MycnetError("invalid_argument", `tags: those of "${id}" were not recorded`, {
        remedy: "Pass them with --tag, or pass --clear-tags if it should have none.",
      });
    }
    const kept = Object.entries(known?.tags ?? {}).filter(([name]) => !originTags.includes(name));
    return { type: granted, tags: tags ?? Object.fromEntries(kept) };
  }

  [Symbol.dispose](): void {
    this.#handler[Symbol.dispose]();
  }

  async #latest(id: string): Promise<Grant | undefined> {
    const fullNodes = this.#dependencies.peers.list()
      .filter((it) => it.type === "sclerotia" && it.state !== "dead" && it.state !== "left");
    const records = await Promise.all([
      this.#ownRecords(id),
      ...fullNodes.map((it) => this.#recordsOf(it.id, id)),
    ]);
    return records.flat().sort((a, b) => recency(b) - recency(a))[0];
  }

  async #recordsOf(fullNode: string, id: string): Promise<readonly Grant[]> {
    // A node that is unreachable, or whose release keeps no such records, knows none.
    return await this.#dependencies.messenger.request(fullNode, grantsOf, id, { timeout: answerMs })
      .catch(() => []);
  }

  async #ownRecords(id: string): Promise<Grant[]> {
    const { lastNames, issued } = this.#dependencies;
    const grants: Grant[] = [
      ...lastNamesOf(lastNames, id),
      ...[...issued].flatMap((grantOf) => grantOf(id) ?? []),
      ...await this.#inStateFolder(id),
    ];
    return grants.map(({ type, tags, claim = 0 }) => ({ type, claim, ...tags && { tags } }));
  }

  /** `mycnet init` leaves the nodes that it creates here, and records them nowhere else. */
  async #inStateFolder(id: string): Promise<readonly Grant[]> {
    const path = nodePaths(this.#dependencies.stateDir, id).certificate;
    try {
      const text = await readTextIfExists(path);
      return text === undefined ? [] : namesIn(parsePem(text, path)).slice(0, 1);
    } catch {
      return []; // Inviting a node by name is how its damaged certificate is replaced.
    }
  }
}

/**
 * Orders grants. A claim's size is the second in which the id was assigned, and renewals keep it.
 * Within one second, an invitation by name came last. A record without tags is the last resort.
 */
function recency({ claim = 0, tags }: Grant): number {
  if (tags === undefined) return -1;
  return claim > 0 ? claim + 0.5 : -claim;
}
