package quoral;

/** A row that a query has found. A key comes once for each of its terms. */
public final class QueryRow {
  private final quoral.v1.QueryRow message;

  QueryRow(quoral.v1.QueryRow message) {
    this.message = message;
  }

  /** Returns the term as a value has it, without quotes and escapes. */
  public String term() {
    return message.getTerm();
  }

  /** Returns what the key holds. At least one of its values has the term. */
  public Row row() {
    return new Row(message.getEntry());
  }

  @Override
  public String toString() {
    return term() + ": " + row();
  }
}
