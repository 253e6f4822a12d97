/** The counts behind the metrics of topics. */

/** Counts since the node started. */
export class TopicCounters {
  published = 0;
  /** Values handed to a link, once for each node. */
  sent = 0;
  delivered = 0;
  /** Values that a slow handler's backlog has dropped. */
  droppedByBacklog = 0;
  /** Values that this publisher gave up for a node, or whose arrival was not confirmed. */
  droppedByPublisher = 0;
  invalid = 0;
  handlerErrors = 0;
  gaps = 0;
  subscriptions = 0;

  /** Returns the metrics by name. */
  read(): Record<string, number> {
    return {
      topic_values_published: this.published,
      topic_values_sent: this.sent,
      topic_values_delivered: this.delivered,
      topic_values_dropped: this.droppedByBacklog,
      topic_values_lost: this.droppedByPublisher,
      topic_values_invalid: this.invalid,
      topic_handler_errors: this.handlerErrors,
      topic_gaps: this.gaps,
      topic_subscriptions: this.subscriptions,
    };
  }
}
