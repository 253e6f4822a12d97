/** Parses the paths under `/services`. */
import { MycnetError } from "../../../../core/mod.ts";
import { decodePath } from "../../../shared/http/body.ts";

/** The path of a method. */
export interface MethodRoute {
  readonly service: string;
  readonly method: string;
  /** `service/method`. */
  readonly subject: string;
}

/** The path of a method, of a service, or of the list of services. */
export type Route = MethodRoute | { readonly service?: string; readonly method?: undefined };

const maxRoutes = 1024;
const maxUrlLength = 256;

/** Returns the path of a request's URL, without the cost of parsing all of it. */
export function pathOf(url: string): string {
  const query = url.indexOf("?");
  return url.slice(url.indexOf("/", "https://".length), query < 0 ? undefined : query);
}

/** Parses each path once. A route depends only on its path, so it is never out of date. */
export class Routes {
  readonly #byPath = new Map<string, Route>();

  /** @throws `not_found`, `invalid_argument`. */
  of(url: string): Route {
    const path = pathOf(url);
    let route = this.#byPath.get(path);
    if (route !== undefined) return route;
    route = parse(path);
    if (this.#byPath.size >= maxRoutes) this.#byPath.clear();
    // A path keeps its whole URL in memory.
    if (url.length <= maxUrlLength) this.#byPath.set(path, route);
    return route;
  }
}

function parse(path: string): Route {
  const parts = path.split("/");
  if (parts.at(-1) === "") parts.pop();
  const [, root, service, method, more] = path.includes("%") ? parts.map(decodePath) : parts;
  if (root !== "services" || more !== undefined) {
    throw new MycnetError("not_found", "write /services/{name}/{method}");
  }
  return method === undefined ? { service } : { service, method, subject: `${service}/${method}` };
}
