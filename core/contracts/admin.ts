/** The admin HTTP endpoint of a node, to which plugins contribute routes. */
import { type Capability, capability, type Slot, slot } from "../kernel/plugin.ts";
import type { Schema } from "../kernel/schema.ts";

/** The scope of an admin token: read-only, or full access. */
export type AdminScope = "read" | "operate";

/** One route, as /openapi.json describes it. */
export interface AdminOperation {
  /** The HTTP method. */
  readonly method: "GET" | "POST" | "PUT" | "DELETE";
  /** The full path. A segment such as `:id` is a parameter. */
  readonly path: string;
  /** A one-sentence description. */
  readonly summary: string;
  /** The required scope. Default: `read` for GET, else `operate`. `open` (in open groups): none. */
  readonly scope?: AdminScope | "open";
  /** The schema of the JSON body. */
  readonly body?: Schema<unknown, unknown>;
  /** The schema of the query parameters, as an object. */
  readonly query?: Schema<unknown, unknown>;
  /** The schema of the JSON that the route answers with. It is published, and not enforced. */
  readonly response?: Schema<unknown, unknown>;
  /** For a parameterless JSON GET: the view name under which any token reads it on any node. */
  readonly view?: string;
  /** The largest request body, in bytes. Default: 1 MiB, or none with `unboundedBodies`. */
  readonly maxBodyBytes?: number;
}

/** The sender of an admin request. */
export interface AdminVisitor {
  /** True if the request has a token or browser cookie with the `operate` scope. */
  readonly administers: boolean;
  /** The name of the request's token, of any scope. Undefined without a valid token. */
  readonly name?: string | undefined;
}

/**
 * A group of admin routes. If {@linkcode AdminRoutes.fetch} throws an error with a `code`, it is
 * rendered as an RFC 9457 problem document.
 */
export interface AdminRoutes {
  /** The mount point, e.g. `"/services"`. It is not stripped from the request's path. */
  readonly path: string;
  /** Skips the admin token check; the group does its own authorization. Default false. */
  readonly open?: boolean;
  /**
   * With `read`, any token is admitted and the group checks `administers`. Default: per operation.
   */
  readonly scope?: "read";
  /** The group's routes. Unlisted routes require the `operate` scope. */
  readonly operations?: readonly AdminOperation[];
  /** Streams request bodies of any length. Default false: the limit is 1 MiB. */
  readonly unboundedBodies?: boolean;
  /** Handles a request, like a Hono app's `fetch`. A 404 falls through to the next group. */
  fetch(request: Request, visitor: AdminVisitor): Response | Promise<Response>;
}

/** The slot to which plugins contribute admin routes. */
export const adminRoutes: Slot<AdminRoutes> = slot("admin.routes");

/** The admin endpoint. */
export interface Admin {
  /** The URL, `http://127.0.0.1:port`. Undefined in the simulator, where it has no socket. */
  readonly address: string | undefined;
  /**
   * Handles a request in process, as the endpoint would. An application can mount it under a prefix,
   * which it must strip from the path. It keeps working after a reload.
   */
  fetch(request: Request): Promise<Response>;
}

/** The capability token of {@linkcode Admin}. */
export const admin: Capability<Admin> = capability("admin");
