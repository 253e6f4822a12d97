/** The limits of the reports about failed nodes. */

/** The most moves that one report lists. */
export const maxMoves = 100;

/** The most characters of a name or reason. */
export const maxText = 200;

/** The most reports that the table keeps. */
export const maxReports = 256;
