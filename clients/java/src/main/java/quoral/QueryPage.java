package quoral;

import com.google.protobuf.ByteString;
import java.util.List;
import quoral.v1.QueryResponse;

/** One answer to a query. */
public final class QueryPage {
  private final QueryResponse message;

  QueryPage(QueryResponse message) {
    this.message = message;
  }

  /** Returns the rows. There may be none, even if more pages follow. */
  public List<QueryRow> rows() {
    return message.getRowsList().stream().map(QueryRow::new).toList();
  }

  /** Returns where a query goes on after this page. It is empty if no rows are left. */
  public ByteString cursor() {
    return message.getCursor();
  }
}
