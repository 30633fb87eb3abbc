package quoral;

import io.grpc.Status;
import java.util.List;

/** A condition of a transaction did not hold, or a sum was out of bounds. The transaction has changed nothing, and never will. */
public final class TransactionRefusedException extends QuoralException {
  private static final long serialVersionUID = 1;

  private final List<Integer> failed;
  private final List<Integer> unjudged;

  TransactionRefusedException(List<Integer> failed, List<Integer> unjudged) {
    super(Status.Code.FAILED_PRECONDITION, "not applied: the conditions of the actions " + failed + " do not hold", false, null);
    this.failed = failed;
    this.unjudged = unjudged;
  }

  /** Returns the positions of the failed actions, counted from 0. */
  public List<Integer> failed() {
    return failed;
  }

  /** Returns the positions of the actions that were not judged, so that their conditions may or may not hold. */
  public List<Integer> unjudged() {
    return unjudged;
  }
}
