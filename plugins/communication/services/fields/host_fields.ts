/**
 * Finds out which fields the node at the other end of a link declares.
 *
 * The directory usually has them. But the record of a restarted node may be late, a draining node
 * has withdrawn its services, and a large record's schemas arrive later. The node is asked then.
 */
import { messageTypes } from "@mycnet/protocols/frame";
import { defaultTimeoutMs, MycnetError, type PeerLink } from "../../../../core/mod.ts";
import { readService } from "../../../shared/calls/service_record.ts";
import { tryDecode } from "../../../shared/encoding/decoding.ts";
import type { Offer, Offers } from "../directory/offers.ts";
import { encodeBody } from "../wire.ts";
import type { CallerFields, FieldComparison, HostedMethod } from "./comparison.ts";

/** Its input is `service/method`. It answers with that service, reduced to that method. */
export const describeRoute = "mycnet.fields/describe";

/** The size limit of the cache of one link. */
const maxMethods = 4096;

/** A method as its caller knows it. */
export interface CalledMethod {
  readonly service: string;
  readonly method: string;
  readonly route: string;
  /** The version of a typed client's definition. */
  readonly leastVersion: number;
  readonly fields: CallerFields | undefined;
}

/** What a node serves, as of a revision of the directory. */
interface KnownMethod {
  readonly revision: number;
  readonly hosted: HostedMethod | undefined;
}

/** Returns a method of an offer, if that has it. */
export function hostedMethod(offer: Offer, name: string): HostedMethod | undefined {
  const method = offer.described?.find((it) => it.name === name);
  return method && { version: offer.version, retiredFields: offer.retiredFields, method };
}

/** The methods of the nodes that this node calls. */
export class HostFields {
  readonly #directory: Offers;
  readonly #onCall: (target: CalledMethod) => void;
  /** By route. A promise stands for an unanswered question. */
  readonly #links = new WeakMap<PeerLink, Map<string, KnownMethod | Promise<void>>>();

  /** @param onCall is told of each method that has fields, at least at its first call. */
  constructor(directory: Offers, onCall: (target: CalledMethod) => void) {
    this.#directory = directory;
    this.#onCall = onCall;
  }

  /**
   * Returns how a node's fields differ from the caller's, or undefined if no call can lose one.
   * A promise means that the node is being asked: call again when it has resolved.
   */
  differences(link: PeerLink, target: CalledMethod): FieldComparison | Promise<void> | undefined {
    const { fields, route } = target;
    if (fields === undefined || fields.isEmpty) return undefined;
    let known = this.#links.get(link)?.get(route);
    if (known instanceof Promise) return known;
    if (known?.revision !== this.#directory.revision) known = this.#lookUp(link, target);
    if (known instanceof Promise) return known;
    const comparison = known.hosted && fields.compare(known.hosted);
    return comparison?.isLossless ? undefined : comparison;
  }

  #lookUp(link: PeerLink, target: CalledMethod): KnownMethod | Promise<void> {
    const { route, service, method, fields } = target;
    const methods = this.#links.getOrInsertComputed(link, () => new Map());
    if (methods.size >= maxMethods) methods.clear();
    this.#onCall(target);
    const remember = (hosted: HostedMethod | undefined): KnownMethod => {
      const known = { revision: this.#directory.revision, hosted };
      methods.set(route, known);
      return known;
    };
    const { id, generation } = link.peer;
    const offer = this.#directory.serving(service)
      .find((it) => it.node === id && it.generation === generation);
    if (offer !== undefined) {
      const listed = hostedMethod(offer, method);
      if (listed === undefined || fields!.isComparable(listed.method)) return remember(listed);
    }
    const answered = requestMethod(link, route)
      .then((hosted) => void remember(hosted ?? (offer && hostedMethod(offer, method))));
    answered.catch(() => methods.delete(route));
    methods.set(route, answered);
    return answered;
  }
}

/** Resolves to undefined if the node would refuse the call itself. */
function requestMethod(link: PeerLink, route: string): Promise<HostedMethod | undefined> {
  const fields = { route: describeRoute, deadlineMs: defaultTimeoutMs, priority: "high" } as const;
  return new Promise((resolve, reject) => {
    const giveUp = (): void => reject(new MycnetError("unavailable", "it is not responding"));
    link.open(messageTypes["service.call"], fields, encodeBody(route), false, {
      response(_fields, body) {
        const service = readService(tryDecode(body));
        const method = service?.methods[0];
        resolve(method && { ...service, method });
      },
      failure: () => resolve(undefined),
      closed: giveUp,
      silent: giveUp,
      item() {},
      end() {},
      writable() {},
    });
  });
}
