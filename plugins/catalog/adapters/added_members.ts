/** Lists the members that each contract gained or renamed after its first release. */

/** The members that a provider may lack, by capability id. */
export const addedMembers = {
  bulk: ["pause", "resume"],
  coordination: ["supportsRanges"],
  delivery: ["delivered", "drop", "deadLetters", "retryDead", "deleteDead"],
  identity: ["surpass", "removals"],
  messenger: ["pause", "resume"],
  node: ["draining", "reloading", "supervised", "drain", "restart"],
  peers: ["addresses", "literalAddress", "ids", "vitals", "dialPrivate"],
  policy: ["check", "isConfined", "isNamed", "isSelf"],
  services: [
    "serve",
    "client",
    "drain",
    "use",
    "route",
    "explain",
    "setRoute",
    "figures",
    "chains",
  ],
  store: ["locate", "reserve"],
} as const;

/** The id of a capability that has defaults. */
export type ExtendedContract = keyof typeof addedMembers;

/** The old and the new name of a renamed method, by capability id. */
export const renamedMethods: Partial<Record<ExtendedContract, readonly [string, string]>> = {
  peers: ["vitals", "healthStatistics"],
  services: ["figures", "statistics"],
};
