// Calls the admin routes of sessions without a server.
import { adminRoutes } from "../../../core/contracts/admin.ts";

/** Calls an admin route under `/api/v1/sessions/`. */
export async function askAdmin(node, method: string, group: string, path: string, body?) {
  const found = Promise.withResolvers();
  await using _routes = node.with(adminRoutes, (it) => {
    if (it.operations?.some(({ path }) => path.endsWith(`:type/${group}`))) found.resolve(it);
  });
  const request = new Request(`http://node/api/v1/sessions/${path}`, {
    method,
    body: JSON.stringify(body),
    headers: { "content-type": "application/json" },
  });
  return await (await (await found.promise).fetch(request, { administers: true })).json();
}
