/** A type test, checked with the dashboard: its requests follow the route declarations. */
import { read, reload, send, view } from "../../../plugins/operations/admin/dashboard/state.js";

export async function requests(): Promise<void> {
  const params = { queue: "mail" };
  read("GET /api/v1/queues/:queue", { params }).value?.paused satisfies boolean | undefined;
  // @ts-expect-error: no such route.
  read("GET /api/v1/queue/:queue", { params });
  // @ts-expect-error: a page may not change anything while it renders.
  read("POST /api/v1/queues/:queue/pause", { params });
  // @ts-expect-error: the id is missing.
  await send("POST /api/v1/queues/:queue/retry", { params });
  // @ts-expect-error: the result has no such field.
  (await send("POST /api/v1/queues/:queue/destroy", { params })).changed;
  // @ts-expect-error: the view has no such field.
  view("spores").value?.peers;
  // @ts-expect-error: no path starts like this.
  await reload("/api/v1/queue");
}
