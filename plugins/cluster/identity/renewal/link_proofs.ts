/**
 * Lets a link outlive its certificate after the peer has changed its key.
 *
 * That the node has a new certificate is not enough, because the link may belong to someone who
 * copied the old key. So the other end signs a challenge that is sent over that link only. The
 * signature names the asking node, so the challenge cannot be passed on to the real node.
 */
import { encode } from "@mycnet/protocols/codec";
import { messageTypes } from "@mycnet/protocols/frame";
import type { CertifiedName } from "@mycnet/protocols/removals";
import { X509Certificate } from "node:crypto";
import { z } from "zod";
import {
  type Host,
  type Identity,
  type Messenger,
  MycnetError,
  type PeerLink,
  type Proof,
  textOf,
} from "../../../../core/mod.ts";
import { namesIn } from "../../../shared/certificates/chain.ts";
import { hasSameRights } from "../../../shared/certificates/renewed.ts";
import { binary, decodeAs } from "../../../shared/encoding/decoding.ts";

const route = "prove";
/** Domain separator, so that the signature is valid for nothing else. */
const purpose = "mycnet link proof 1";
const challengeBytes = 32;
const timeoutMs = 10_000;

const responseSchema = z.lazy(() => z.tuple([binary(64), z.array(binary(16 * 1024)).max(8)]));

/** A peer's signature, and the bytes that it must cover. */
interface Answer {
  readonly statement: Uint8Array;
  readonly proof: Proof;
}

/** Asks peers for proof of their current certificate, and answers their requests. */
export class LinkProofs implements Disposable {
  readonly #host: Host;
  readonly #identity: Identity;
  readonly #handler: Disposable;
  /** A peer is asked again only when the certificate in its last answer is no longer valid. */
  readonly #answers = new WeakMap<PeerLink, Answer>();

  constructor(host: Host, identity: Identity, messenger: Pick<Messenger, "handle">) {
    this.#host = host;
    this.#identity = identity;
    this.#handler = messenger.handle(`certificate.renew/${route}`, (challenge, { from }) => {
      if (challenge.length !== challengeBytes) {
        const message = `challenge: must have ${challengeBytes} bytes, got ${challenge.length}`;
        throw new MycnetError("invalid_argument", message);
      }
      const { signature, chain } = identity.sign(statementOf(from.id, challenge));
      return encode([signature, chain]);
    });
  }

  /** See `RenewalCheck`. */
  async hasRenewed(before: CertifiedName, link: PeerLink): Promise<boolean> {
    const last = this.#answers.get(link);
    if (last !== undefined && this.#proves(last, before)) return true;
    try {
      const challenge = this.#host.randomBytes(challengeBytes);
      const response = await this.#request(link, challenge);
      const [signature, chain] = decodeAs(
        responseSchema,
        response,
        "invalid_argument",
        "the proof is malformed",
      );
      const statement = statementOf(this.#identity.self.id, challenge);
      const answer = { statement, proof: { signature, chain } };
      this.#answers.set(link, answer);
      return this.#proves(answer, before);
    } catch (error) {
      const fields = { node: link.peer.id, error: textOf(error) };
      this.#host.log.debug("A peer did not prove its current certificate", fields);
      return false;
    }
  }

  [Symbol.dispose](): void {
    this.#handler[Symbol.dispose]();
  }

  #proves({ statement, proof }: Answer, before: CertifiedName): boolean {
    if (!this.#identity.verify(statement, proof).ok) return false;
    const [now] = namesIn(proof.chain.map((it) => new X509Certificate(it)));
    return now !== undefined && hasSameRights(now, before);
  }

  /** Opens the exchange itself, because the messenger might choose another link to that node. */
  async #request(link: PeerLink, challenge: Uint8Array): Promise<Uint8Array> {
    const { promise, resolve, reject } = Promise.withResolvers<Uint8Array>();
    const fail = (message: string) => reject(new MycnetError("unavailable", message));
    const exchange = link.open(messageTypes["certificate.renew"], { route }, challenge, false, {
      item: () => {},
      end: () => fail("it responded with a stream"),
      writable: () => {},
      response: (_fields, body) => resolve(body.slice()),
      failure: () => fail("it refused the request"),
      closed: ({ message }) => fail(message),
    });
    using _timer = this.#host.after(timeoutMs, () => {
      fail(`it did not respond within ${timeoutMs} ms`);
      exchange.reset("deadline_exceeded");
    });
    return await promise;
  }
}

function statementOf(asker: string, challenge: Uint8Array): Uint8Array {
  return encode({ purpose, asker, challenge });
}
