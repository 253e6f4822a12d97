/** The limits of what one node reports to another. */

/** The maximum size of a response, in bytes. */
export const maxAnswerBytes = 4 * 1024 * 1024;

/** The maximum number of peers, and of methods, in one digest. */
export const maxListed = 1000;

/** The maximum number of events in one digest. */
export const maxEvents = 100;

/** The maximum number of locks, elections and stores in one digest. */
export const maxTables = 64;
