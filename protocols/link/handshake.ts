/**
 * The link handshake, which decides whether two nodes may connect and negotiates the profile.
 *
 * Both sides send hello at once. Each side checks the other's hello and answers with accept, which
 * carries a hash of both hellos as sent, or with refuse, which carries a reason. A side is up once
 * it has sent accept and received an accept with the same hash. Both sides have then seen the same
 * hellos and computed the same profile.
 *
 * The checks run in this order: authentication, well-formed hello, version, cluster, self or
 * duplicate id, certificate against hello, expected node, profile, admission.
 *
 * An established link keeps only the {@linkcode Agreement} and releases the handshake.
 */
import { FrameError } from "../frame/format.ts";
import { messageClasses, messageTypeName, messageTypes } from "../frame/types.ts";
import { type NodeDescription, samePrincipal } from "../identity.ts";
import {
  commonCompressions,
  commonVersion,
  decodeHello,
  encodeHello,
  type Hello,
  helloLimits,
  minProtocolVersion,
  negotiate,
  type NegotiatedProfile,
  offersExtension,
  profileExtensions,
  protocolVersion,
  transcriptBytes,
  versionText,
} from "../negotiation/mod.ts";
import {
  type Accept,
  decodeAccept,
  decodeReason,
  encodeAccept,
  type WireReason,
} from "./control.ts";
import type { SigningContext } from "./signatures.ts";
import type { LinkLimits, LinkOptions, Refusal } from "./types.ts";

/** The outcome of one handshake frame. */
export type HandshakeStep =
  | { readonly kind: "ignore" }
  /** The hello is valid: answer with accept. */
  | { readonly kind: "accept"; readonly payload: Uint8Array }
  /** Both have accepted. */
  | { readonly kind: "up" }
  /** This side refuses. */
  | { readonly kind: "refuse"; readonly refusal: Refusal }
  /** The peer refused. */
  | { readonly kind: "refused" } & WireReason;

/** The result of a completed handshake. */
export interface Agreement {
  /** The node at the other end. */
  readonly peer: NodeDescription;
  /** The negotiated profile. */
  readonly profile: NegotiatedProfile;
  /** The index of this link among the links between the two nodes. */
  readonly slot: number;
}

/** One side's handshake. */
export class Handshake {
  /** The options that the link was created with. */
  readonly options: LinkOptions;
  /** This side's encoded hello. */
  readonly ours: Uint8Array;
  /** The peer's hello, once it has been accepted. */
  hello: Hello | undefined;
  /** The profile negotiated from both hellos. */
  profile: NegotiatedProfile | undefined;
  /**
   * The version in outgoing frames: this node's own, within the major version that both support.
   */
  frameVersion: number = protocolVersion;
  readonly #self: Hello;
  #transcript: Uint8Array | undefined;
  #helloReceived = false;

  /** Prepares our hello. */
  constructor(options: LinkOptions, limits: LinkLimits) {
    this.options = options;
    const extensions = {
      ...options.extensions,
      ...(options.signer && { [profileExtensions.signatures]: "1" }),
      ...(options.renegotiates && { [profileExtensions.renegotiation]: "1" }),
      ...(options.self.datacenter !== undefined && { [profileExtensions.wan]: "1" }),
    };
    this.#self = {
      version: protocolVersion,
      minVersion: minProtocolVersion,
      node: options.self,
      addresses: options.addresses,
      ...(options.gossip === undefined ? {} : { gossip: options.gossip }),
      ...(options.seeds?.length ? { seeds: options.seeds.slice(0, helloLimits.addresses) } : {}),
      ...(options.seen === undefined ? {} : { seen: options.seen }),
      ...(options.proofs === undefined ? {} : { proofs: options.proofs }),
      ...(Object.keys(extensions).length === 0 ? {} : { extensions }),
      capabilities: options.capabilities,
      limits: {
        maxFrameBytes: limits.maxFrameBytes,
        streamWindowBytes: limits.streamWindowBytes,
        maxExchanges: limits.maxExchanges,
        maxStreams: limits.maxStreams,
      },
      profiles: options.profiles,
      slot: options.role === "dialer" ? options.slot ?? 0 : 0,
      nonce: options.nonce,
    };
    this.ours = encodeHello(this.#self);
  }

  /** The index of this link among the links between the two nodes, as chosen by the dialler. */
  get slot(): number {
    return this.options.role === "dialer" ? this.#self.slot : this.hello?.slot ?? 0;
  }

  /** Once the peer's hello is accepted: what signing needs, or undefined if the link is unsigned. */
  get signing(): SigningContext | undefined {
    const { signer, role, encryption, digest } = this.options;
    // A transport that provides `high` by itself needs no second signature.
    if (this.profile!.inForce.encryption !== "high" || encryption === "high") return undefined;
    return {
      signer: signer!,
      role,
      peer: this.hello!.node,
      transcript: this.#transcript!,
      version: this.frameVersion,
      digest: digest.bind(this.options),
    };
  }

  /** Once the peer's hello is accepted: the algorithms to switch between, if both ends can. */
  get renegotiable(): readonly string[] | undefined {
    const hellos = [this.#self, this.hello!] as const;
    if (!hellos.every((it) => offersExtension(it, profileExtensions.renegotiation))) {
      return undefined;
    }
    return commonCompressions(this.profile!.wanted, ...hellos);
  }

  /**
   * Handles a frame that arrived before the link was up.
   * @throws {FrameError} if the frame is not allowed during the handshake.
   */
  handle(version: number, type: number, payload: Uint8Array): HandshakeStep {
    switch (type) {
      case messageTypes["link.hello"]:
        return this.#handleHello(payload, version);
      case messageTypes["link.accept"]: {
        const refusal = this.#verifyAccept(payload);
        return refusal === undefined ? { kind: "up" } : { kind: "refuse", refusal };
      }
      case messageTypes["link.refuse"]:
        return { kind: "refused", ...decodeReason("refuse", payload) };
      default:
        if (version > protocolVersion && type >> 8 === messageClasses.link) {
          return { kind: "ignore" };
        }
        throw new FrameError(
          "peer",
          `unexpected ${messageTypeName(type)} frame during the handshake`,
        );
    }
  }

  #handleHello(theirs: Uint8Array, frameVersion: number): HandshakeStep {
    const refuse = (code: Refusal["code"], message: string): HandshakeStep => ({
      kind: "refuse",
      refusal: { code, message },
    });
    if (this.#helloReceived) return refuse("protocol", "a second hello");
    this.#helloReceived = true;
    const decoded = decodeHello(theirs);
    if (!decoded.ok) {
      return frameVersion >> 8 === protocolVersion >> 8
        ? refuse("protocol", decoded.message)
        : refuse(
          "version",
          `wire protocol version ${versionText(frameVersion)} is not supported; this node ` +
            `uses ${versionText(protocolVersion)}`,
        );
    }
    const hello = decoded.value;
    const refusal = this.#checkNode(hello);
    if (refusal !== undefined) return { kind: "refuse", refusal };
    const options = this.options;
    const outcome = negotiate(this.#self, hello, options.encryption);
    if (!outcome.ok) return refuse(outcome.code, outcome.message);
    const admission = options.admit?.(hello);
    if (admission !== undefined) return { kind: "refuse", refusal: admission };
    this.hello = hello;
    this.profile = outcome.profile;
    // A node with a newer minor version keeps it in its frames; one with a newer major version uses
    // the older major.
    if (outcome.version >> 8 !== protocolVersion >> 8) this.frameVersion = outcome.version;
    const [dialer, acceptor] = options.role === "dialer"
      ? [this.ours, theirs]
      : [theirs, this.ours];
    this.#transcript = options.digest(transcriptBytes(dialer, acceptor, options.encryption));
    return {
      kind: "accept",
      payload: encodeAccept({ transcript: this.#transcript, inForce: outcome.profile.inForce }),
    };
  }

  /** Checks the peer's accept. Returns a refusal if its transcript or profile differs from ours. */
  #verifyAccept(payload: Uint8Array): Refusal | undefined {
    const ours = this.#transcript;
    if (ours === undefined) return { code: "protocol", message: "accept came before hello" };
    const { transcript, inForce }: Accept = decodeAccept(payload);
    if (transcript.length !== ours.length || !transcript.every((byte, i) => byte === ours[i])) {
      return {
        code: "transcript",
        message: "the handshake transcripts differ: a hello was modified in transit",
      };
    }
    const mine = this.profile!.inForce;
    if (
      inForce.encryption !== mine.encryption || inForce.compression !== mine.compression ||
      inForce.reliability !== mine.reliability
    ) {
      return {
        code: "profile",
        message: "the two nodes negotiated different profiles: their versions are incompatible",
      };
    }
    return undefined;
  }

  #checkNode(hello: Hello): Refusal | undefined {
    const { self, authentication, expected } = this.options;
    // Check the version first: the other fields may mean something else in another version.
    const version = commonVersion(this.#self, hello);
    if (typeof version === "string") return { code: "version", message: version };
    const { node } = hello;
    if (node.cluster !== self.cluster) {
      return {
        code: "cluster",
        message: `this is cluster ${self.cluster}, not ${node.cluster}: check the address`,
      };
    }
    if (node.id === self.id) {
      return node.generation === self.generation
        ? { code: "self", message: "this node dialled itself" }
        : {
          code: "duplicate",
          message: `another node also has the id ${node.id}: every node needs a unique id`,
        };
    }
    if (
      authentication.kind === "verified" && !samePrincipal(authentication.principal, node)
    ) {
      const { type, id, cluster } = authentication.principal;
      return {
        code: "identity",
        message:
          `the hello names ${node.type} ${node.id}, but the certificate names ${type} ${id} of ` +
          `${cluster}: use the certificate that was issued for this node`,
      };
    }
    if (expected !== undefined && node.id !== expected) {
      return {
        code: "wrong_node",
        message: `dialled ${expected}, but ${node.id} answered: the address is out of date`,
      };
    }
    return undefined;
  }
}
