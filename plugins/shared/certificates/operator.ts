/** The certificate tag that gives a client or worker a full node's rights to sessions. */

/** Only a holder of a CA's key can put it into a certificate. */
export const operatorTags = { "mycnet.operator": "true" } as const;

/** True if a node's attested tags make it an operator. */
export function hasOperatorTag(tags: Readonly<Record<string, string>> | undefined): boolean {
  return tags?.["mycnet.operator"] === "true";
}
