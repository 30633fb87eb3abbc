package quoral;

import static org.junit.jupiter.api.Assertions.assertEquals;
import static org.junit.jupiter.api.Assertions.assertThrows;
import static org.junit.jupiter.api.Assertions.assertTrue;

import com.google.protobuf.ByteString;
import io.grpc.Status;
import io.grpc.StatusRuntimeException;
import java.io.IOException;
import java.nio.ByteBuffer;
import java.security.cert.CertificateException;
import java.time.Duration;
import java.util.ArrayList;
import java.util.Collections;
import java.util.List;
import java.util.stream.Stream;
import org.junit.jupiter.api.Test;
import quoral.v1.BatchStatus;
import quoral.v1.ConditionalResponse;
import quoral.v1.Sibling;

/** The rules that need no node. */
class RulesTest {
  private static Retry.Kind kindOf(Request<?, ?>... requests) {
    return Batch.kindOf(Stream.of(requests).map(Request::item).toList());
  }

  @Test
  void aBatchIsRepeatedUnlessAWriteFollowsAConditionOfItsRow() {
    assertEquals(Retry.Kind.READ, kindOf(new Get("a")));
    assertEquals(Retry.Kind.REPEATABLE_WRITE,
        kindOf(new Put("a", "1"), new Add("a", 1), new Get("a"), new Delete("a").sort("b")));
    assertEquals(Retry.Kind.SINGLE_WRITE, kindOf(new Add("a", 1), new Delete("a")));
  }

  @Test
  void aFirstAttemptThatMayStillArriveStaysAlone() {
    QuoralException lost = QuoralException.of("node:1", Status.UNAVAILABLE.asRuntimeException(), true, false);
    assertEquals(Duration.ofMillis(75).toNanos(), Retry.pauseAfter(lost, 0));
  }

  @Test
  void anUntrustedCertificateNamesTheRemedy() {
    var error = Status.UNAVAILABLE.withCause(new CertificateException("no path")).asRuntimeException();
    assertTrue(QuoralException.of("node:1", error, false, false).getMessage().contains("ca.pem"));
  }

  @Test
  void aRowPrintsItsKeyAndValues() {
    ByteString text = ByteString.copyFromUtf8("a");
    assertEquals("a/a=[a]", new Row(text, text, List.of(Sibling.newBuilder().setValue(text).build()), text).toString());
  }

  @Test
  void anIdHasItsMarkerAndTheTime() {
    long before = System.currentTimeMillis();
    ByteBuffer id = Item.newId().asReadOnlyByteBuffer();
    long millis = id.getLong(0) - (0x51C5L << 48);
    assertEquals(16, id.remaining());
    assertTrue(before <= millis && millis <= System.currentTimeMillis());
  }

  @Test
  void batchesOfRowsAreBoundedButNeverEmpty() {
    Item<Written> large = new Put(ByteString.copyFromUtf8("a"), ByteString.copyFrom(new byte[5 << 20])).item();
    assertEquals(1, Sweep.nextBatch(List.of(large, large)).size());
    assertEquals(100, Sweep.nextBatch(Collections.nCopies(1_000, new Delete("a").item())).size());
  }

  @Test
  void onlyTheRowsThatABusyNodeHasRefusedAreSentAgain() {
    List<Item<Written>> items = Stream.of("done", "newer", "busy").map(key -> new Delete(key).ifStamp(1).item()).toList();
    List<Item<Written>> open = new ArrayList<>(items);
    List<Outcome<Written>> outcomes = List.of(
        new Outcome<>(new Written(BatchStatus.getDefaultInstance()), null),
        new Outcome<>(null, new ConditionFailedException(ConditionalResponse.getDefaultInstance())),
        new Outcome<>(null, new QuoralException(Status.Code.RESOURCE_EXHAUSTED, "overloaded", false, null)));
    assertThrows(StatusRuntimeException.class, () -> new Sweep(null).settle(outcomes, open));
    assertEquals(items.subList(2, 3), open);
  }

  @Test
  void anErrorNamesItsRootCause() {
    Status status = Status.UNAVAILABLE.withDescription("io exception\nPipeline")
        .withCause(new IllegalStateException("general problem", new IOException("not trusted")));
    assertEquals("UNAVAILABLE: node:1: io exception: java.io.IOException: not trusted",
        QuoralException.of("node:1", status.asRuntimeException(), false, false).getMessage());
  }

  @Test
  void badArgumentsAreRefused() {
    assertThrows(IllegalArgumentException.class, () -> new Put("a", "1").ttl(Duration.ofNanos(999_999)));
    assertThrows(IllegalArgumentException.class, () -> new Put("a", "1").ifAbsent().ifStamp(1));
    assertThrows(IllegalArgumentException.class, () -> new Put("a", "1").keepTtl().item());
    assertThrows(IllegalArgumentException.class, () -> new Transaction().with(new Get("a")));
    assertThrows(IllegalArgumentException.class, () -> new Transaction().with(new Put("a", "1").w(1)));
    assertThrows(IllegalArgumentException.class, () -> new ConditionCheck("a").ifAbsent().item());
    assertThrows(IllegalArgumentException.class, () -> new Get("\ud800"));
    assertThrows(IllegalArgumentException.class, () -> Client.builder("localhost"));
    assertThrows(IllegalArgumentException.class, () -> Client.builder("localhost:1").token("without-tls").build());
  }
}
