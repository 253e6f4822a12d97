/** The sclerotium's side of enrolment: checks a workload's credential, and certifies it. */
import { RateLimiter } from "@mycnet/protocols/balancing";
import type { EnrolRequest } from "@mycnet/protocols/joining";
import {
  codeOf,
  type Host,
  type Identity,
  type IssuedCertificate,
  type Issuer,
  MycnetError,
  networkOf,
  parseHostPort,
  type Peers,
  SerialQueue,
  textOf,
} from "../../../../core/mod.ts";
import type { AuditLog } from "../audit.ts";
import { type Enroller, enrolmentTag } from "./slots.ts";
import type { TrustSource, Workload } from "./trust_source.ts";

/** How often credentials are checked with the platform: for one source address, and in total. */
export const verifyRates = {
  address: { perSecond: 5, burst: 20 },
  total: { perSecond: 50, burst: 100 },
} as const;

export interface EnrollerDependencies {
  readonly host: Host;
  readonly source: Pick<TrustSource, "method" | "verify">;
  readonly identity: Pick<Identity, "self" | "removals">;
  readonly issuer: Pick<Issuer, "issue">;
  readonly peers: Pick<Peers, "get">;
  readonly audit: Iterable<Pick<AuditLog, "note">>;
  readonly signal: AbortSignal;
}

/** Issues certificates to the workloads that a {@linkcode TrustSource} vouches for. */
export class WorkloadEnroller implements Enroller {
  readonly method: string;
  readonly #dependencies: EnrollerDependencies;
  readonly #perAddress = new RateLimiter(verifyRates.address);
  readonly #total = new RateLimiter(verifyRates.total);
  readonly #turns = new SerialQueue(
    verifyRates.total.burst,
    "workloads are waiting for certificates",
  );

  constructor(dependencies: EnrollerDependencies) {
    this.#dependencies = dependencies;
    this.method = dependencies.source.method;
  }

  async enrol(request: EnrolRequest, from: string): Promise<IssuedCertificate> {
    const { host, source, issuer, audit, signal } = this.#dependencies;
    const { id, type, publicKey } = request;
    const address = parseHostPort(from).host;
    // Nobody is locked out for failures: behind a proxy, all workloads share one address.
    if (
      this.#perAddress.take(networkOf(address), host.now()) > 0 ||
      this.#total.take("", host.now()) > 0
    ) throw new MycnetError("overloaded", "too many join requests; try again in a moment");
    try {
      const workload = await source.verify(request, signal);
      this.#check(request, workload);
      const tags = { ...workload.tags, [enrolmentTag]: this.method };
      // The platform has confirmed that this workload owns the id, so any earlier key is replaced.
      return await this.#turns.take(() =>
        issuer.issue({ id, type, publicKey, tags, replace: true })
      );
    } catch (error) {
      if (codeOf(error) !== "permission_denied") throw error;
      const what = `${this.method} credential from ${address}`;
      for (const log of audit) {
        log.note({ node: id, type, act: "join", what, reason: textOf(error) });
      }
      throw error;
    }
  }

  #check(request: EnrolRequest, { id, type }: Workload): void {
    const { identity: { self, removals }, peers } = this.#dependencies;
    const deny = (message: string, remedy: string) =>
      new MycnetError("permission_denied", message, { remedy });
    if (request.id !== id || request.type !== type) {
      throw deny(
        `the credential is for the ${type} "${id}", not the ${request.type} "${request.id}"`,
        "Correct node.type, or remove it.",
      );
    }
    // This process has outlived its pod, which was deleted by force. Its successor asks elsewhere.
    if (id === self.id && type === "sclerotia") {
      throw new MycnetError("unavailable", `this sclerotium has the id "${id}" itself`, {
        remedy: "Stop the former process of this node.",
      });
    }
    // A peer that was never linked has generation 0, and its type may be a guess.
    const known = peers.get(id);
    const isFullNode = known?.type === "sclerotia" && known.generation !== 0;
    if (id === self.id || type !== "sclerotia" && isFullNode) {
      throw deny(`"${id}" is the id of a sclerotium`, "Give this workload another name.");
    }
    // Its credential outlives the removal. A sclerotium can read the root key, so it is not kept out.
    if (type !== "sclerotia" && removals.count(id) > 0) {
      throw deny(
        `the node "${id}" was removed from the cluster`,
        "Replace this workload with one of another name.",
      );
    }
  }
}
