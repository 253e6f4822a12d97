/**
 * Renews a node's certificate and intermediate CA while the node runs.
 *
 * A certificate is renewed for the same key, at half its lifetime plus jitter. A client's is
 * short, so it is renewed early, and nearly all of it is left whenever the machine is switched off.
 *
 * The node uses its own intermediate CA if it has one, and otherwise asks a full node. The request
 * is only a signature under the current certificate, from which the issuer reads the id, type and
 * host names, so a node cannot gain privileges. The result is validated and then replaces the file
 * atomically, so a crash leaves the old or the new certificate. The identity plugin reloads the
 * file, and no link is closed.
 *
 * A full node renews its intermediate CA in the same way, from a node that has the root CA's key.
 * If there is none, an operator has to renew it (`mycnet certs`).
 *
 * The wall clock is read at each check, because it may be changed.
 */
import { decode, encode } from "@mycnet/protocols/codec";
import { samePrincipal } from "@mycnet/protocols/identity";
import { Buffer } from "node:buffer";
import { createPrivateKey, X509Certificate } from "node:crypto";
import { z } from "zod";
import {
  backoffMs,
  type CertificateRequest,
  codeOf,
  type Host,
  type Identity,
  linkUp,
  type MessageContext,
  type Messenger,
  MycnetError,
  nodesRemoved,
  type Peers,
  stringUpTo,
  textOf,
  type Timer,
} from "../../../../core/mod.ts";
import {
  clusterPaths,
  nodePaths,
  publicMode,
  readSecret,
  readTextIfExists,
  writeFileAtomic,
} from "../../../shared/storage/state_files.ts";
import {
  claimIn,
  clockToleranceMs,
  intermediateProblem,
  namesIn,
  readHosts,
  tagsOf,
  validFrom,
  validUntil,
} from "../../../shared/certificates/chain.ts";
import { checkCredentials, parsePem } from "../../../shared/certificates/credentials.ts";
import { certifySelf } from "../intermediate.ts";
import { ensureIntermediateKey } from "../intermediate_key.ts";
import { publicKeyOf } from "../keys.ts";
import type { NodeIssuer } from "./issuer.ts";
import { haveSameCertificates } from "../../../shared/certificates/pem.ts";
import { binary, decodeAs } from "../../../shared/encoding/decoding.ts";

/** Domain separator in the signed request, so that the signature is valid for nothing else. */
const purpose = "mycnet certificate 1";
/** The fraction of a lifetime after which renewal starts, and the jitter added to it. */
const renewalShare = 0.5;
const renewalSpread = 0.1;
/** How much sooner a client renews. */
const clientSpeedup = 10;
/** Maximum time between checks. */
const maxWaitMs = 60_000;
/** Maximum full nodes asked in one attempt. */
const maxAsked = 5;
const askTimeoutMs = 10_000;
const noLonger = "the new certificate expires no later than the current one";

const requestSchema = z.lazy(() =>
  z.tuple([binary(1024), binary(64), z.array(binary(16 * 1024)).max(8)])
);
const bodySchema = z.lazy(() =>
  z.object({ purpose: z.literal(purpose), authority: binary(256).optional() })
);
const answerSchema = z.lazy(() => z.object({ certificate: stringUpTo(64 * 1024) }));

/** A validity period, in ms since the epoch. */
export interface Span {
  readonly from: number;
  readonly until: number;
  /** True if the certificate must be renewed at once, regardless of `until`. */
  readonly isEnding?: boolean;
  /** True for the short certificate that a full node issues to a client. */
  readonly isShort?: boolean;
}

/** A certificate that is renewed periodically. */
interface Renewable {
  /** Its name in messages. */
  readonly what: string;
  /** Reads the current validity period. Undefined if there is nothing to renew. */
  span(): Promise<Span | undefined>;
  /** Renews the certificate. Rejects with the reason if no issuer does. */
  renew(): Promise<void>;
}

/** Schedules the renewal of one certificate, with retries. */
export class Renewal {
  /** The certificate's name in messages. */
  readonly what: string;
  /** The validity period at the last check. */
  span: Span | undefined;
  /** Why the last attempt failed, if it did. */
  problem: string | undefined;
  readonly #host: Host;
  readonly #subject: Renewable;
  #share: number;
  #failures = 0;
  #triedAt = 0;
  #waitMs = 0;

  constructor(host: Host, subject: Renewable) {
    this.#host = host;
    this.#subject = subject;
    this.what = subject.what;
    this.#share = this.#randomShare();
  }

  /**
   * Cancels the backoff, because a new issuer may be reachable. Returns whether the last attempt
   * failed.
   */
  hurry(): boolean {
    this.#waitMs = 0;
    return this.problem !== undefined;
  }

  /**
   * Renews the certificate if it is due. Never rejects. @returns The time until the next check, in
   * ms.
   */
  async look(): Promise<number> {
    const host = this.#host;
    try {
      const span = this.span = await this.#subject.span();
      if (span === undefined) {
        this.problem = undefined;
        return maxWaitMs;
      }
      const now = host.wallTime();
      const share = span.isShort ? this.#share / clientSpeedup : this.#share;
      const dueAt = span.from + (span.until - span.from) * share;
      // A certificate that is not valid yet was issued under a wrong clock, and is renewed at once.
      if (!span.isEnding && now >= span.from - clockToleranceMs && now < dueAt) {
        this.problem = undefined;
        return dueAt - now;
      }
      const left = this.#triedAt + this.#waitMs - host.now();
      if (this.#failures > 0 && left > 0) return left;
      await this.#subject.renew();
      this.#failures = 0;
      this.problem = undefined;
      this.#share = this.#randomShare();
      // Gives the identity plugin time to load the new file.
      return maxWaitMs / 6;
    } catch (error) {
      return this.#failed(error);
    }
  }

  #failed(error: unknown): number {
    const host = this.#host;
    const { what } = this;
    const problem = textOf(error);
    const leftMs = (this.span?.until ?? 0) - host.wallTime();
    if (problem !== this.problem) {
      host.log[codeOf(error) === "unavailable" && leftMs > 0 ? "info" : "warn"](
        "Certificate renewal failed; retrying",
        { what, problem },
      );
    }
    this.problem = problem;
    this.#triedAt = host.now();
    // Cap the backoff so that a short-lived certificate does not expire between attempts.
    const cap = Math.min(3_600_000, Math.max(maxWaitMs, leftMs / 20));
    const backoff = { initial: maxWaitMs / 6, cap, least: 0.5 };
    this.#waitMs = backoffMs(backoff, this.#failures++, host.random());
    return this.#waitMs;
  }

  #randomShare(): number {
    return renewalShare + renewalSpread * this.#host.random();
  }
}

export interface RenewerDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly issuer: Pick<NodeIssuer, "hasRoot" | "issue" | "issueAuthority">;
  readonly messenger: Pick<Messenger, "request">;
  readonly peers: Pick<Peers, "list">;
  readonly stateDir: string;
  /** Read at each use. */
  readonly config: {
    /** Whether automatic renewal is enabled. */
    readonly renew: boolean;
    /** The lifetime of a certificate that a full node issues to itself, in ms. */
    readonly nodeLife: number;
  };
}

/** Renews the node's certificate and intermediate CA while the node runs. */
export class Renewer implements AsyncDisposable {
  /** The node's own certificate. */
  readonly certificate: Renewal;
  /** The node's intermediate CA. Only full nodes have one. */
  readonly authority: Renewal;
  readonly #dependencies: RenewerDependencies;
  readonly #stop = new DisposableStack();
  #timer: Timer | undefined;
  #checking: Promise<void> = Promise.resolve();
  #isChecking = false;
  #ended = false;

  constructor(dependencies: RenewerDependencies) {
    this.#dependencies = dependencies;
    const { host } = dependencies;
    this.authority = new Renewal(host, {
      what: "the node's intermediate CA",
      span: () => this.#authoritySpan(),
      renew: () => this.#renewAuthority(),
    });
    this.certificate = new Renewal(host, {
      what: "the node's certificate",
      span: () => this.#certificateSpan(),
      renew: () => this.#renewCertificate(),
    });
    // A check in flight may have missed the event, so both handlers wait for it to end.
    this.#stop.use(host.on(linkUp, async ({ peer }) => {
      if (peer.type !== "sclerotia") return;
      await this.#checking;
      const failed = [this.authority, this.certificate].filter((it) => it.hurry());
      const mayRunBriefly = dependencies.identity.self.type === "hyphae";
      if (failed.length > 0 || mayRunBriefly) this.#schedule(1000 * host.random());
    }));
    // This node's issuer may be among the removed nodes.
    this.#stop.use(host.on(nodesRemoved, async () => {
      await this.#checking;
      this.#schedule(1000 * host.random());
    }));
    // Jitter, because a whole cluster starts at once after a power cut.
    this.#schedule(maxWaitMs / 6 * host.random());
  }

  async [Symbol.asyncDispose](): Promise<void> {
    this.#ended = true;
    this.#stop.dispose();
    this.#timer?.[Symbol.dispose]();
    await this.#checking;
  }

  #schedule(waitMs: number): void {
    if (this.#ended || this.#isChecking) return;
    this.#timer?.[Symbol.dispose]();
    this.#timer = this.#dependencies.host.after(waitMs, () => this.#checking = this.#check());
  }

  async #check(): Promise<void> {
    this.#isChecking = true;
    const first = await this.authority.look();
    const second = this.#ended ? first : await this.certificate.look();
    this.#isChecking = false;
    this.#schedule(Math.max(1000, Math.min(maxWaitMs, first, second)));
  }

  /**
   * The certificate's validity period. Undefined if it is not the one in the node's folder, and so
   * is managed externally.
   */
  async #certificateSpan(): Promise<Span | undefined> {
    const { identity, stateDir, config } = this.#dependencies;
    const { credentials, self } = identity;
    const path = nodePaths(stateDir, self.id).certificate;
    if (!config.renew || credentials === undefined) return undefined;
    if (!haveSameCertificates(await readTextIfExists(path) ?? "", credentials.certificate)) {
      return undefined;
    }
    const chain = parsePem(credentials.certificate, path);
    const [, ...issuers] = namesIn(chain);
    return {
      from: validFrom(chain[0]!) + clockToleranceMs,
      until: Math.min(...chain.map((it) => validUntil(it))),
      isEnding: identity.removals.refusal(issuers) !== undefined,
      isShort: self.type === "hyphae" && issuers.length > 0,
    };
  }

  async #renewCertificate(): Promise<void> {
    const { host, identity, stateDir, config } = this.#dependencies;
    const { self } = identity;
    if (self.type === "sclerotia") {
      try {
        await certifySelf({ ...self, stateDir }, host, config.nodeLife);
        return host.log.info("Renewed the node certificate with this node's own CA");
      } catch (error) {
        host.log.debug("Cannot issue this node's certificate locally", { error: textOf(error) });
      }
    }
    const files = nodePaths(stateDir, self.id);
    const { isEnding = false, until: before = 0 } = this.certificate.span ?? {};
    await this.#ask({}, async (certificate, from) => {
      const { credentials } = identity;
      const paths = {
        certPath: from,
        keyPath: files.privateKey,
        caCertPath: clusterPaths(stateDir).authority,
      };
      const next = checkCredentials({ ...credentials!, certificate }, paths, host.wallTime());
      if (!samePrincipal(next.principal, self)) {
        throw new Error(`${from}: the certificate is for another node`);
      }
      if (!isEnding && next.expiresAt <= before) throw new Error(`${from}: ${noLonger}`);
      await writeFileAtomic(files.certificate, certificate, publicMode, host.id());
    });
  }

  async #authoritySpan(): Promise<Span | undefined> {
    const { identity, stateDir, config } = this.#dependencies;
    if (!config.renew || identity.self.type !== "sclerotia") return undefined;
    // An intermediate CA is useless if the node trusts other roots than those in the state folder.
    const roots = await readTextIfExists(clusterPaths(stateDir).authority);
    if (
      roots === undefined || !haveSameCertificates(roots, identity.credentials?.authorities ?? "")
    ) return undefined;
    const paths = nodePaths(stateDir, identity.self.id);
    const missing = { from: 0, until: 0 };
    const text = await readTextIfExists(paths.intermediate);
    if (text === undefined) return missing;
    const [certificate] = parsePem(text, paths.intermediate);
    const key = await readSecret(paths.intermediateKey);
    // A certificate for another key can issue nothing.
    if (key !== undefined && !certificate!.checkPrivateKey(createPrivateKey(key))) return missing;
    return { from: validFrom(certificate!) + clockToleranceMs, until: validUntil(certificate!) };
  }

  async #renewAuthority(): Promise<void> {
    const { host, identity, issuer, stateDir } = this.#dependencies;
    const { self } = identity;
    const paths = nodePaths(stateDir, self.id);
    const privateKey = await ensureIntermediateKey(paths.intermediateKey, host);
    const publicKey = publicKeyOf(privateKey);
    const accept = async (text: string, from: string) => {
      const certificate = parsePem(text, from)[0]!;
      const roots = parsePem(identity.credentials!.authorities, "the cluster's CA certificates");
      const problem = intermediateProblem(certificate, roots, host.wallTime());
      if (problem !== undefined) throw new Error(`${from}: the certificate ${problem}`);
      const key = certificate.publicKey.export({ type: "spki", format: "der" });
      if (!key.equals(Buffer.from(publicKey))) {
        throw new Error(`${from}: the certificate is for another key`);
      }
      if (validUntil(certificate) <= (this.authority.span?.until ?? 0)) {
        throw new Error(`${from}: ${noLonger}`);
      }
      await writeFileAtomic(paths.intermediate, text, publicMode, host.id());
    };
    if (await issuer.hasRoot()) {
      await accept(await issuer.issueAuthority(self, publicKey), "the root CA");
    } else await this.#ask({ authority: publicKey }, accept);
  }

  /** Asks full nodes one at a time, until `accept` takes a response. */
  async #ask(
    wanted: { readonly authority?: Uint8Array },
    accept: (certificate: string, from: string) => Promise<void>,
  ): Promise<void> {
    const { host, identity, messenger } = this.#dependencies;
    const body = encode({ purpose, ...wanted });
    const { signature, chain } = identity.sign(body);
    const bytes = encode([body, signature, chain]);
    const failures: string[] = [];
    for (const id of this.#fullNodes()) {
      if (this.#ended) break;
      try {
        const answer = await messenger.request(id, "certificate.renew", bytes, {
          timeout: askTimeoutMs,
        });
        await accept(answerSchema.parse(decode(answer)).certificate, `the response from "${id}"`);
        const what = wanted.authority === undefined ? "certificate" : "authority";
        return host.log.info("Renewed certificate", { what, by: id });
      } catch (error) {
        failures.push(textOf(error));
      }
    }
    throw new MycnetError("unavailable", failures.join("; ") || "no full node is known");
  }

  /** The full nodes to ask: linked ones first, otherwise in random order to spread the load. */
  #fullNodes(): readonly string[] {
    const { host, peers } = this.#dependencies;
    return peers.list()
      .filter(({ type, state }) => type === "sclerotia" && state !== "left" && state !== "dead")
      .map(({ id, links }) => ({ id, order: host.random() - (links.length > 0 ? 1 : 0) }))
      .sort((a, b) => a.order - b.order)
      .slice(0, maxAsked)
      .map(({ id }) => id);
  }
}

/**
 * Answers a request from another node's {@linkcode Renewer}.
 * @throws `invalid_argument`, `permission_denied`, and the issuer's errors.
 */
export async function answerRenewal(
  bytes: Uint8Array,
  { from }: Pick<MessageContext, "from">,
  { identity, issuer }: Pick<RenewerDependencies, "identity" | "issuer">,
): Promise<Uint8Array<ArrayBuffer>> {
  const request = parse(requestSchema, bytes);
  const [body, signature, chain] = request;
  const { authority } = parse(bodySchema, body);
  const verdict = identity.verify(body, { signature, chain });
  if (!verdict.ok) throw new MycnetError("permission_denied", verdict.reason);
  const { principal } = verdict;
  if (principal === undefined || !samePrincipal(principal, from)) {
    throw new MycnetError("permission_denied", "a node may renew only its own certificate");
  }
  const renewal = renewalOf(chain.map((der) => new X509Certificate(der)));
  const { removals } = renewal;
  if (authority !== undefined) {
    if (principal.type !== "sclerotia") {
      throw new MycnetError(
        "permission_denied",
        "only full nodes (sclerotia) may have an intermediate CA",
      );
    }
    return encode({ certificate: await issuer.issueAuthority(principal, authority, removals) });
  }
  const { certificate } = await issuer.issue({ ...renewal, replace: true });
  return encode({ certificate });
}

/** Returns the request for a verified chain's certificate with new dates, and nothing else changed. */
export function renewalOf(chain: readonly X509Certificate[]): CertificateRequest {
  const [leaf] = chain;
  const [{ id, type, removals }] = namesIn(chain);
  return {
    id,
    type,
    publicKey: leaf.publicKey.export({ type: "spki", format: "der" }),
    names: readHosts(leaf.raw),
    removals,
    tags: tagsOf(leaf),
    claim: claimIn(leaf),
  };
}

function parse<T>(schema: z.ZodType<T>, bytes: Uint8Array): T {
  return decodeAs(schema, bytes, "invalid_argument", "malformed certificate request");
}
