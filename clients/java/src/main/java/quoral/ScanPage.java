package quoral;

import java.util.List;
import quoral.v1.ScanResponse;

/** One answer to a scan. */
public final class ScanPage {
  private final ScanResponse message;

  ScanPage(ScanResponse message) {
    this.message = message;
  }

  /** Returns the rows. There may be none, even if more pages follow. */
  public List<Row> rows() {
    return message.getEntriesList().stream().map(Row::new).toList();
  }

  /** Returns whether fallbacks have answered in place of home replicas. Rows may then be old or missing. */
  public boolean isSloppy() {
    return message.getSloppy();
  }
}
