/**
 * The server side of the join protocol.
 *
 * Anyone may connect, so connections are limited in number and in time. When there are too many,
 * those that make the least progress are evicted (plugins/shared/network/listening.ts). Certificates are
 * signed one at a time.
 */
import { shorten } from "@mycnet/protocols/text";
import {
  admit,
  encodeJoin,
  type EnrolRequest,
  FailedAttemptLimiter,
  idBeside,
  type JoinGrant,
  joinLimits,
  joinProof,
  type JoinRequest,
  type ReachRequest,
  readEnrolRequest,
  readReachRequest,
  readRequest,
} from "@mycnet/protocols/joining";
import type { Actor, PolicyRules } from "@mycnet/protocols/policy";
import { Buffer } from "node:buffer";
import { createHash, createPublicKey, verify } from "node:crypto";
import { connect } from "node:net";
import {
  type CertificateRequest,
  codeOf,
  type Connection,
  formatHostPort,
  holderOf,
  type Host,
  type Identity,
  type IssuedCertificate,
  type Issuer,
  MycnetError,
  networkOf,
  parseHostPort,
  partsOf,
  RateLimitedLogger,
  SerialQueue,
  textOf,
} from "../../../../core/mod.ts";
import { Conversation } from "../conversation.ts";
import { attempt } from "../../../shared/network/dialling.ts";
import {
  type PendingHandshake,
  PendingHandshakes,
  resourcesExhausted,
} from "../../../shared/network/listening.ts";
import { maxTags, namesIn } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import type { Enroller } from "../enrolment/slots.ts";
import { type ExpiredVerdict, judgeExpired } from "./expired_certificate.ts";
import type { InvitationStore } from "./store.ts";
import { removedBearer } from "./void_tokens.ts";

/** Maximum concurrent joins, apart from brief bursts. */
export const maxJoiners = 64;
/** The timeout of a join, counted from the connection. */
const joiningMs = 30_000;
/** The timeout of the reachability check, which dials the joiner back. */
const reachMs = 3000;

export interface JoinServerDependencies {
  readonly host: Host;
  readonly identity: Identity;
  readonly issuer: Issuer;
  readonly store: InvitationStore;
  /** They answer workloads, which have a credential of their platform instead of a token. */
  readonly enrollers: Iterable<Enroller>;
  /** Whether this node knows of a node with this id, other than the one with this key. */
  readonly isTaken: (id: string, key: string) => Promise<boolean>;
  /** Whether the policy names this id, and so gives it rights of its own. */
  readonly isNamed: (node: Actor) => boolean;
  readonly isConfined: (node: Actor) => boolean;
  /** Seed addresses for the joiner, including this node's. */
  readonly seeds: () => readonly string[];
  readonly gossipKeys: () => readonly string[] | undefined;
  /** The policy that joiners must enforce too, if it confines any node. */
  readonly policy: () => PolicyRules | undefined;
}

type Certified = Pick<JoinGrant, "id" | "certificate" | "authorities">;

/** Accepts join requests from new machines and issues their certificates. */
export class JoinServer implements Disposable {
  readonly #dependencies: JoinServerDependencies;
  readonly #joiners: PendingHandshakes;
  readonly #guesses = new FailedAttemptLimiter();
  readonly #turns = new SerialQueue(maxJoiners, "machines are already waiting for certificates");
  readonly #log: RateLimitedLogger;
  readonly #shortage: Disposable;

  constructor(dependencies: JoinServerDependencies) {
    const { host } = this.#dependencies = dependencies;
    this.#log = new RateLimitedLogger(host);
    this.#joiners = new PendingHandshakes(host, () => maxJoiners);
    this.#shortage = host.on(
      resourcesExhausted,
      () => this.#joiners.evictTo(this.#joiners.size >> 1),
    );
  }

  /** Serves a join connection. */
  accept(connection: Connection): void {
    const talk = new Conversation(connection, joinLimits.frameBytes);
    const end = () => talk[Symbol.dispose]();
    const joiner: PendingHandshake = {
      from: holderOf(connection),
      progress: () => talk.bytesReceived,
      leave: end,
    };
    this.#joiners.enter(joiner);
    const timer = this.#dependencies.host.after(joiningMs, end);
    this.#receive(talk, connection).catch((error) => {
      this.#dependencies.host.log.debug("Join attempt failed", { error: textOf(error) });
    }).finally(() => {
      timer[Symbol.dispose]();
      this.#joiners.delete(joiner);
      talk.close();
    });
  }

  [Symbol.dispose](): void {
    this.#shortage[Symbol.dispose]();
    this.#joiners[Symbol.dispose]();
  }

  async #receive(talk: Conversation, { remoteAddress }: Connection): Promise<void> {
    const { host, identity } = this.#dependencies;
    const { authorities } = identity.credentials!;
    const challenge = host.randomBytes(joinLimits.challengeBytes);
    await talk.send(encodeJoin({ authorities, challenge }));
    const payload = await talk.receive();
    const request = readEnrolRequest(payload) ?? readRequest(payload);
    const from = parseHostPort(remoteAddress).host;
    let grant: JoinGrant;
    try {
      grant = { ...await this.#grant(request, challenge, remoteAddress), seen: from };
    } catch (error) {
      const { remedy } = partsOf(error, "remedy");
      const message = shorten(textOf(error), joinLimits.messageLength);
      this.#log.say("warn", "Join request rejected", {
        from: remoteAddress,
        as: request.id,
        reason: message,
      }, from);
      return await talk.send(encodeJoin({
        refused: codeOf(error) ?? "internal",
        message,
        remedy: typeof remedy === "string" ? shorten(remedy, joinLimits.messageLength) : "",
      }));
    }
    await talk.send(encodeJoin(grant));
    if ("method" in request) return;
    const called = await this.#dialBack(readReachRequest(await talk.receive()), from);
    await talk.send(encodeJoin(called === undefined ? {} : { reached: called }));
  }

  /** @throws the reason for a refusal, which is sent to the joiner. */
  async #grant(
    request: JoinRequest | EnrolRequest,
    challenge: Uint8Array,
    from: string,
  ): Promise<Omit<JoinGrant, "seen">> {
    const { identity, seeds, gossipKeys } = this.#dependencies;
    const { id, certificate, authorities } = "method" in request
      ? await this.#enrol(request, challenge, from)
      : await this.#redeem(request, challenge, from);
    const keys = request.type === "hyphae" ? undefined : gossipKeys();
    const policy = "method" in request ? undefined : this.#policyText();
    return {
      cluster: identity.self.cluster,
      id,
      type: request.type,
      certificate,
      authorities,
      ...(keys === undefined ? {} : { gossipKeys: keys }),
      ...(policy === undefined ? {} : { policy }),
      seeds: seeds(),
    };
  }

  /** Returns the policy as JSON, if there is one to pass on and it fits into the answer. */
  #policyText(): string | undefined {
    const rules = this.#dependencies.policy();
    if (rules === undefined) return undefined;
    const { allow, callers = {} } = rules;
    const text = JSON.stringify(Object.keys(callers).length === 0 ? { allow } : rules);
    const bytes = Buffer.byteLength(text);
    if (bytes <= joinLimits.policyBytes) return text;
    this.#log.say("warn", "The policy is too large to pass to joining machines", {
      bytes,
      limit: joinLimits.policyBytes,
      remedy: "Deploy plugins.policy with their configuration.",
    });
    return undefined;
  }

  async #enrol(request: EnrolRequest, challenge: Uint8Array, from: string): Promise<Certified> {
    const enroller = [...this.#dependencies.enrollers].find((it) => it.method === request.method);
    if (enroller === undefined) {
      throw new MycnetError("unavailable", `this node accepts no ${request.method} credentials`, {
        remedy: `Configure the plugin ${request.method}-join on the sclerotia.`,
      });
    }
    checkProof(request, challenge);
    return { ...await enroller.enrol(request, from), id: request.id };
  }

  async #redeem(request: JoinRequest, challenge: Uint8Array, from: string): Promise<Certified> {
    const { host, store } = this.#dependencies;
    // Limit by network, because one IPv6 host has many addresses.
    const guesser = networkOf(parseHostPort(from).host);
    const waitMs = this.#guesses.waitMs(guesser, host.now());
    if (waitMs > 0) {
      const message = `too many invalid tokens from ${guesser}`;
      const remedy = `Try again in ${Math.ceil(waitMs / 1000)} seconds.`;
      throw new MycnetError("permission_denied", message, { remedy });
    }
    const token = request.token.toHex();
    if (!store.knows(token, request.secret)) {
      this.#guesses.wrong(guesser, host.now());
      throw new MycnetError("permission_denied", "this node does not recognize the token", {
        remedy: "Only the node that created a token knows it, and for at most a month after it " +
          "expires. Create a new one with `mycnet invite`.",
      });
    }
    checkProof(request, challenge);
    const key = createHash("sha256").update(request.publicKey).digest("hex");
    return await this.#turns.take(() => this.#certify(token, request, key));
  }

  /** Decides the joiner's id, records the use of the token, and issues the certificate. */
  async #certify(
    token: string,
    request: JoinRequest,
    key: string,
  ): Promise<Certified> {
    const { host, store, identity } = this.#dependencies;
    // Read here because other joins may have run while this one was queued.
    const terms = store.terms(token)!;
    const now = host.wallTime();
    const tokenUse = store.useOf(token, key);
    const verdict = admit(terms, store.used(token), { ...request, joinedAs: tokenUse?.node }, now);
    if (!verdict.ok) {
      throw new MycnetError("permission_denied", verdict.message, { remedy: verdict.remedy });
    }
    const { id } = verdict;
    // A removed node must not repeat its join: the grant would contain the new gossip keys.
    const removal = identity.removals.refusal(
      tokenUse?.certificate === undefined
        ? []
        : namesIn(parsePem(tokenUse.certificate, "its certificate")),
    );
    if (removal !== undefined) {
      throw new MycnetError("permission_denied", removal, {
        remedy: "To bring the machine back, delete its state folder and join with a new token.",
      });
    }
    const removed = removedBearer(store, identity.removals, token);
    if (removed !== undefined) {
      const message = `the token is void, because the removed node "${removed}" has it too`;
      throw new MycnetError("permission_denied", message, {
        remedy: "Create a new token with `mycnet invite`.",
      });
    }
    if (tokenUse?.certificate !== undefined && tokenUse.until > now) {
      const { certificate } = tokenUse;
      return { id, certificate, authorities: identity.credentials!.authorities };
    }
    // A token for a specific id may replace the previous node with that id, and sets its rights.
    const replace = terms.node !== undefined;
    const { type, publicKey, exact } = request;
    const wanted = { id, type, publicKey, tags: store.tags(token), replace };
    const expired = request.expired ?? tokenUse?.certificate;
    if (expired === undefined || replace) return await this.#issueNew(token, key, wanted, exact);
    const old = judgeExpired({ ...request, id }, expired, identity, now);
    if (old.isTrusted) return await this.#issue(token, key, old.renewal);
    return await this.#issueNarrowed(token, key, wanted, old);
  }

  /** Renews a certificate that proves nothing, with the tags that both it and the token have. */
  async #issueNarrowed(
    token: string,
    key: string,
    wanted: CertificateRequest & { readonly tags: Readonly<Record<string, string>> },
    old: ExpiredVerdict & { readonly isTrusted: false },
  ): Promise<Certified> {
    const { host, isConfined } = this.#dependencies;
    const { id, type } = wanted;
    const tags = Object.fromEntries(
      Object.entries(wanted.tags).filter(([name, value]) => old.tags[name] === value),
    );
    // A tag can also take rights away, so fewer tags may mean more rights.
    const wasConfined = [old.tags, wanted.tags].some((tags) => isConfined({ id, type, tags }));
    if (wasConfined && !isConfined({ id, type, tags })) {
      const message = `"${id}" would no longer be confined, because its tags differ from the ` +
        `token's and its certificate proves nothing: ${old.reason}`;
      throw new MycnetError("permission_denied", message, {
        remedy: `Run \`mycnet invite --id ${id}\` with a --tag for each of its tags.`,
      });
    }
    const certified = await this.#issueNew(token, key, { ...wanted, tags }, true);
    const dropped = Object.keys(old.tags).filter((name) => !Object.hasOwn(tags, name));
    if (dropped.length > 0) {
      host.log.warn("Renewed a certificate without the tags that the token lacks", {
        node: id,
        dropped: dropped.slice(0, maxTags),
        reason: old.reason,
        remedy:
          `To restore them, run \`mycnet invite --id ${id}\` with a --tag for each of its tags.`,
      });
    }
    return certified;
  }

  /**
   * Issues a certificate on the token's authority alone, so the id must be free.
   * @param exact False to assign a similar id if it is taken.
   */
  async #issueNew(
    token: string,
    key: string,
    wanted: CertificateRequest,
    exact: boolean,
  ): Promise<Certified> {
    const { id, type, replace } = wanted;
    const { store, isNamed } = this.#dependencies;
    // With a shared token, the joiner chooses the id. Full nodes have all rights under any id.
    const isShared = !replace && store.terms(token)!.uses > 1 && type !== "sclerotia";
    if (isShared && isNamed({ id, type, tags: wanted.tags })) {
      if (!exact) {
        return await this.#issueNew(token, key, { ...wanted, id: idBeside(id, key) }, true);
      }
      const message = `the policy names the node "${id}", so a shared token cannot take that id`;
      throw new MycnetError("permission_denied", message, {
        remedy: `Choose another id, or invite this node by name: \`mycnet invite --id ${id}\`.`,
      });
    }
    try {
      if (!replace && await this.#dependencies.isTaken(id, key)) {
        throw new MycnetError("already_exists", `node "${id}" already exists`);
      }
      return await this.#issue(token, key, wanted);
    } catch (error) {
      if (codeOf(error) !== "already_exists") throw error;
      if (!exact) {
        return await this.#issue(token, key, { ...wanted, id: idBeside(id, key) });
      }
      throw new MycnetError("already_exists", textOf(error), {
        remedy:
          "Choose another id with --id. To replace that node with this machine, invite it by " +
          `name: \`mycnet invite --id ${id}\`.`,
      });
    }
  }

  async #issue(
    token: string,
    key: string,
    request: CertificateRequest,
  ): Promise<IssuedCertificate & { readonly id: string }> {
    const { host, store, issuer } = this.#dependencies;
    const { id, type } = request;
    store.bind(token, key, id, Math.floor(host.wallTime()));
    try {
      const issued = await issuer.issue(request);
      store.keep(token, key, issued.certificate, issued.validUntil);
      host.log.info("Machine joined the cluster", { node: id, type, token });
      return { ...issued, id };
    } catch (error) {
      store.free(token, key);
      throw error;
    }
  }

  /** Dials a joiner back, and returns the address if the server there sends the joiner's nonce. */
  async #dialBack({ address, nonce }: ReachRequest, from: string): Promise<string | undefined> {
    const { host } = this.#dependencies;
    const { host: named, port } = parseHostPort(address);
    const target = formatHostPort(named === "" ? from : named, port);
    const signal = new AbortController().signal;
    try {
      await attempt<void>({ host, address: target, signal, timeoutMs: reachMs }, (attempt) => {
        const socket = connect({ ...parseHostPort(target), noDelay: true });
        let said = new Uint8Array(0);
        attempt.signal.addEventListener("abort", () => socket.destroy(), { once: true });
        socket.on("error", attempt.fail);
        socket.on("close", () => attempt.fail(new Error("the peer closed the connection")));
        socket.on("data", (bytes: Uint8Array) => {
          said = new Uint8Array([...said, ...bytes.subarray(0, nonce.length)]);
          if (said.length < nonce.length) return;
          if (said.toHex() === nonce.toHex()) attempt.succeed();
          else attempt.fail(new Error("a different server answers at that address"));
          socket.destroy();
        });
      });
      return target;
    } catch {
      return undefined;
    }
  }
}

type Signed = Pick<JoinRequest, "publicKey" | "proof">;

function checkProof(request: Signed, challenge: Uint8Array): void {
  if (holdsKey(request, challenge)) return;
  throw new MycnetError("permission_denied", "the request is not signed with the key it contains");
}

/**
 * Whether the request proves possession of its key, by a signature over this connection's
 * challenge.
 */
function holdsKey({ publicKey, proof }: Signed, challenge: Uint8Array): boolean {
  try {
    const key = createPublicKey({ key: Buffer.from(publicKey), format: "der", type: "spki" });
    return key.asymmetricKeyType === "ed25519" &&
      verify(null, joinProof(challenge, publicKey), key, proof);
  } catch {
    return false;
  }
}
