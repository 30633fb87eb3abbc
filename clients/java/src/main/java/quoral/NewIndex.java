package quoral;

import quoral.v1.IndexDefinition;

/** The definition of an index. Its terms are the strings, numbers and booleans in a field, ordered as text. */
public final class NewIndex {
  final IndexDefinition.Builder definition = IndexDefinition.newBuilder();

  /** The field is a path into JSON objects, like {@code contact.email}. */
  public NewIndex(String name, String field) {
    definition.setName(Check.text("name", name)).setField(Check.text("field", field));
  }

  /** Only numbers are terms, ordered by their values. */
  public NewIndex number() {
    definition.setNumber(true);
    return this;
  }

  /** Each query needs a key, and asks only the replicas of that key. */
  public NewIndex perKey() {
    definition.setPerKey(true);
    return this;
  }
}
