/**
 * When a sender may queue more on a link.
 *
 * Each priority's output is sent in order, so a sender that filled the whole send queue would make
 * every call of its priority wait behind it: 8 s on a link of 1 Mbit/s.
 */
import type { Priority } from "@mycnet/protocols/frame";
import type { PeerLink } from "../../../core/mod.ts";

type Link = Pick<PeerLink, "full" | "hasRoom" | "takesMessage" | "hasWaiters">;

/** True if a sender that can wait may go on. Otherwise it awaits `writable` with its priority. */
export function hasRoom(link: Link, priority: Priority = "normal"): boolean {
  return link.takesMessage?.(priority) ?? !link.full;
}

/** True if the link is full, and not only with output of other priorities. */
export function isFullFor(link: Link, priority: Priority = "normal"): boolean {
  return link.full && !link.hasRoom?.(priority);
}

/** True if a message that may not wait is sent. It must not overtake those that do wait. */
export function takesAtOnce(link: Link, priority: Priority = "normal"): boolean {
  return hasRoom(link, priority) || !(link.full || link.hasWaiters?.(priority));
}
