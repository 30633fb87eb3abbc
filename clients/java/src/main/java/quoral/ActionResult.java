package quoral;

import quoral.v1.TransactResult;

/** The result of one action of a transaction that was applied. */
public final class ActionResult {
  private final TransactResult result;

  ActionResult(TransactResult result) {
    this.result = result;
  }

  /** Returns the stamp of the write, or 0 for a check. */
  public long stamp() {
    return result.getStamp();
  }

  /** Returns the sum of an add, or 0 for another action. */
  public long number() {
    return result.getNumber();
  }
}
