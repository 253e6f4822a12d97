/**
 * The checks that the validation levels `standard` and `strict` add.
 *
 * `basic` is everything that a link needs for its own safety: framing, sizes, field syntax and flow
 * control. It always applies. The higher levels reject input that is harmless to parse, but that no
 * correct peer sends.
 */
import { kind, type MessageFields, type NodeRef } from "../frame/prefix.ts";
import type { PrefixReader } from "../frame/reader.ts";
import { messageClassOf, messageTypeName } from "../frame/types.ts";
import type { NodeDescription } from "../identity.ts";
import type { ValidationLevel } from "../negotiation/mod.ts";
import { Violation } from "./violation.ts";

/** Validates the messages of one link at level `standard` or `strict`. */
export class MessageValidator {
  readonly #level: ValidationLevel;
  readonly #self: NodeDescription;
  readonly #peer: NodeDescription;
  /** True if {@linkcode MessageValidator.checkOrigin} applies. */
  readonly strict: boolean;

  private constructor(level: ValidationLevel, self: NodeDescription, peer: NodeDescription) {
    this.#level = level;
    this.#self = self;
    this.#peer = peer;
    this.strict = level === "strict";
  }

  /** Returns the validator of a level, or undefined for `basic`. */
  static of(
    level: ValidationLevel,
    self: NodeDescription,
    peer: NodeDescription,
  ): MessageValidator | undefined {
    return level === "basic" ? undefined : new MessageValidator(level, self, peer);
  }

  /** Checks that a response, failure, item or end has the type and priority of its request. */
  checkExchange(
    request: { readonly type: number; readonly lane: number },
    type: number,
    prefix: PrefixReader,
  ): void {
    if (type !== request.type) {
      const expected = messageTypeName(request.type);
      this.#reject(`a ${messageTypeName(type)} frame on a ${expected} exchange`);
    }
    if (prefix.priority !== request.lane) {
      this.#reject(`priority ${prefix.priority} on an exchange of priority ${request.lane}`);
    }
    if (prefix.upload && prefix.kind !== kind.request) {
      this.#reject("the upload flag on a frame that is not a request");
    }
  }

  /** Checks a message or request against what the handshake established about both ends. */
  checkOrigin(type: number, { source, target }: MessageFields, newer: boolean): void {
    if (!newer && messageClassOf(type) === undefined) {
      this.#reject(`message type ${messageTypeName(type)} belongs to no known class`);
    }
    if (source !== undefined && !refersTo(source, this.#peer)) {
      this.#reject(`a message from ${this.#peer.id} names another node or incarnation as source`);
    }
    if (target !== undefined && target.id !== this.#self.id) {
      this.#reject(`a message to ${this.#self.id} names another node as target`);
    }
  }

  #reject(what: string): never {
    throw new Violation("validation", `${this.#level} validation failed: ${what}`);
  }
}

/** A durable message may be redelivered by a later incarnation than the one that wrote it. */
function refersTo(ref: NodeRef, node: NodeDescription): boolean {
  return ref.id === node.id && ref.generation <= node.generation;
}
