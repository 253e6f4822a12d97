/** Every promise, in the order of the manual. */
import { cancel, expiry, input, key, permission } from "./admission.ts";
import { handover, newField, newName, reload, stop } from "./deploys.ts";
import { hangs, kills, throws } from "./handlers.ts";
import { order } from "./order.ts";
import { crash, failover, slowLink } from "./outages.ts";
import type { WorkPromise } from "./promise.ts";
import { start } from "./start.ts";

export const promises: readonly WorkPromise[] = [
  input,
  start,
  cancel,
  expiry,
  throws,
  hangs,
  kills,
  slowLink,
  crash,
  failover,
  key,
  order,
  newField,
  newName,
  stop,
  handover,
  reload,
  permission,
];
