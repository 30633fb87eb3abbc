package quoral;

import com.google.protobuf.ByteString;
import java.time.Duration;
import java.util.Objects;
import java.util.concurrent.TimeUnit;

/** Checks of arguments. The node checks the rest, such as sizes. */
final class Check {
  private Check() {}

  static void that(boolean holds, String message) {
    if (!holds) {
      throw new IllegalArgumentException(message);
    }
  }

  /** Java would encode half of a surrogate pair as "?", so that two different keys became one. */
  static ByteString utf8(String name, String text) {
    ByteString bytes = ByteString.copyFromUtf8(Objects.requireNonNull(text, name));
    if (!bytes.toStringUtf8().equals(text)) {
      throw new IllegalArgumentException(name + " has half of a surrogate pair, must be valid Unicode");
    }
    return bytes;
  }

  static String text(String name, String text) {
    return utf8(name, text).toStringUtf8();
  }

  /** In the protocol 0 ms means "not given", so a shorter time must not be rounded to it. */
  static long millis(String name, Duration time) {
    long millis = TimeUnit.MILLISECONDS.convert(Objects.requireNonNull(time, name));
    if (millis < 1) {
      throw new IllegalArgumentException(name + " is " + time + ", must be at least 1 ms");
    }
    return millis;
  }

  static long nanos(String name, Duration time) {
    that(!Objects.requireNonNull(time, name).isNegative(), name + " is " + time + ", must not be negative");
    return TimeUnit.NANOSECONDS.convert(time);
  }

  static int replicas(String name, int count) {
    that(count > 0, name + " is " + count + ", must be at least 1");
    return count;
  }
}
