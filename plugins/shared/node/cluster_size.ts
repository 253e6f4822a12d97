/**
 * Above this many nodes a cluster counts as large: its nodes batch announcements and dial less, at
 * the cost of some latency. See plugins/cluster/membership/README.md.
 */
export const smallClusterNodes = 16;
