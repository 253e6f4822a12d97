/** A removed machine still has its join token, with which it could return under another id. */
import type { Removals } from "@mycnet/protocols/removals";
import { namesIn } from "../../../shared/certificates/chain.ts";
import { parsePem } from "../../../shared/certificates/credentials.ts";
import type { InvitationStore } from "./store.ts";

/** Returns a node that has joined with a token and was removed since. The token is then void. */
export function removedBearer(
  store: InvitationStore,
  removals: Pick<Removals, "count" | "isRemoved">,
  token: string,
): string | undefined {
  for (const { node, key } of store.bearers(token)) {
    const certificate = removals.count(node) > 0 && store.useOf(token, key)?.certificate;
    if (!certificate) continue;
    const [name] = namesIn(parsePem(certificate, "its certificate"));
    if (removals.isRemoved(name)) return node;
  }
  return undefined;
}
