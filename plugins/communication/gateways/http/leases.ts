/**
 * Lets an endless stream pass the application's middleware again without being closed.
 *
 * A gateway that has not got the application's handler cannot run that middleware, which may be what
 * signs a user out. Closing the stream would make its client pass it, but lose the items of the gap.
 * So the stream gets a lease, which its client renews by repeating its request with the lease's id.
 * The stream ends unless such a request gets through in time.
 */
import { isDeepStrictEqual } from "node:util";
import {
  type GatewayClient,
  type Host,
  inCleanContext,
  MycnetError,
  type Timer,
} from "../../../../core/mod.ts";
import { hasSameClaims } from "../../../shared/calls/gateway_client.ts";
import { type CallHeaders, callOptions } from "./call_options.ts";
import type { InFlightCall } from "./in_flight.ts";
import { reopenError } from "./reauthentication.ts";

/** Names a lease, in the response that grants it and in the requests that renew it. */
export const leaseHeader = "mycnet-lease";
/** The part of a lease after which it is renewed. The rest is for retries. */
const renewalShare = 0.6;

/** What a stream and its renewals have in common, since middleware may have decided by it. */
export interface LeaseTerms {
  readonly client: GatewayClient | undefined;
  readonly request: object;
}

/** Returns the terms of a request whose input has been read. */
export function leaseTerms(
  client: GatewayClient | undefined,
  { url }: Request,
  headers: CallHeaders,
  input: unknown,
): LeaseTerms {
  const { pathname, search } = new URL(url);
  const { metadata } = callOptions(headers.options);
  return { client, request: { pathname, search, metadata, input: structuredClone(input) } };
}

interface Lease {
  readonly terms: LeaseTerms;
  readonly call: InFlightCall;
  readonly limitMs: number;
  expiry?: Timer;
}

/** The leases of one gateway. Each ends with its call. */
export class Leases {
  readonly #host: Host;
  readonly #byId = new Map<string, Lease>();

  constructor(host: Host) {
    this.#host = host;
  }

  /** Starts a lease. Returns the header's value: its id, and the time between renewals in ms. */
  grant(call: InFlightCall, terms: LeaseTerms, limitMs: number): string {
    const id = this.#host.id();
    const lease: Lease = { terms, call, limitMs };
    this.#byId.set(id, lease);
    this.#extend(lease);
    call.lease = {
      [Symbol.dispose]: () => {
        lease.expiry?.[Symbol.dispose]();
        this.#byId.delete(id);
      },
    };
    return `${id} ${Math.ceil(renewalShare * limitMs)}`;
  }

  /** @throws `not_found` if another gateway may have the lease; `conflict` for other terms. */
  renew(id: string, terms: LeaseTerms): void {
    const lease = this.#byId.get(id);
    if (lease === undefined) {
      throw new MycnetError("not_found", `${leaseHeader}: this gateway has no such lease`, {
        remedy: "Try again, to reach the gateway that has the stream.",
      });
    }
    if (!hasSameTerms(lease.terms, terms)) {
      const message = `${leaseHeader}: the stream was opened by another request or client`;
      throw new MycnetError("conflict", message, { remedy: "Open the stream again." });
    }
    this.#extend(lease);
  }

  #extend(lease: Lease): void {
    const expire = (): void =>
      lease.call.refuse(reopenError("no renewal of the stream has passed the application"));
    lease.expiry?.[Symbol.dispose]();
    lease.expiry = inCleanContext(() => this.#host.after(lease.limitMs, expire));
  }
}

function hasSameTerms(granted: LeaseTerms, { client, request }: LeaseTerms): boolean {
  const holder = granted.client;
  if (holder === undefined || client?.name !== holder.name) return false;
  return hasSameClaims(client, holder) && isDeepStrictEqual(client.services, holder.services) &&
    isDeepStrictEqual(request, granted.request);
}
