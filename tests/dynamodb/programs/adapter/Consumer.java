package adapter;

import com.amazonaws.services.dynamodbv2.streamsadapter.AmazonDynamoDBStreamsAdapterClient;
import com.amazonaws.services.dynamodbv2.streamsadapter.StreamsSchedulerFactory;
import com.amazonaws.services.dynamodbv2.streamsadapter.adapter.DynamoDBStreamsClientRecord;
import com.amazonaws.services.dynamodbv2.streamsadapter.model.DynamoDBStreamsProcessRecordsInput;
import com.amazonaws.services.dynamodbv2.streamsadapter.polling.DynamoDBStreamsPollingConfig;
import com.amazonaws.services.dynamodbv2.streamsadapter.processor.DynamoDBStreamsShardRecordProcessor;
import java.net.URI;
import java.nio.charset.StandardCharsets;
import software.amazon.awssdk.auth.credentials.AwsBasicCredentials;
import software.amazon.awssdk.auth.credentials.StaticCredentialsProvider;
import software.amazon.awssdk.awscore.client.builder.AwsClientBuilder;
import software.amazon.awssdk.regions.Region;
import software.amazon.awssdk.services.cloudwatch.CloudWatchAsyncClient;
import software.amazon.awssdk.services.dynamodb.DynamoDbAsyncClient;
import software.amazon.awssdk.services.dynamodb.streams.DynamoDbStreamsClient;
import software.amazon.kinesis.common.ConfigsBuilder;
import software.amazon.kinesis.common.InitialPositionInStream;
import software.amazon.kinesis.common.InitialPositionInStreamExtended;
import software.amazon.kinesis.exceptions.InvalidStateException;
import software.amazon.kinesis.exceptions.ShutdownException;
import software.amazon.kinesis.leases.LeaseManagementConfig;
import software.amazon.kinesis.lifecycle.events.InitializationInput;
import software.amazon.kinesis.lifecycle.events.LeaseLostInput;
import software.amazon.kinesis.lifecycle.events.ShardEndedInput;
import software.amazon.kinesis.lifecycle.events.ShutdownRequestedInput;
import software.amazon.kinesis.metrics.NullMetricsFactory;
import software.amazon.kinesis.processor.RecordProcessorCheckpointer;

/**
 * Reads the stream that its argument names with Amazon's Kinesis adapter, and keeps its leases in Quoral too. For each record it
 * prints the shard and the JSON, and at the end of a shard the shard and `null`.
 */
public final class Consumer implements DynamoDBStreamsShardRecordProcessor {
  private String shard;

  @SuppressWarnings("PMD.SystemPrintln")
  private void print(CharSequence json) {
    System.out.println(shard + " " + json);
  }

  private static void checkpoint(RecordProcessorCheckpointer checkpointer) {
    try {
      checkpointer.checkpoint();
    } catch (InvalidStateException | ShutdownException failure) {
      throw new IllegalStateException(failure);
    }
  }

  @Override
  public void initialize(InitializationInput input) {
    shard = input.shardId();
  }

  @Override
  public void processRecords(DynamoDBStreamsProcessRecordsInput input) {
    for (DynamoDBStreamsClientRecord change : input.records()) {
      print(StandardCharsets.UTF_8.decode(change.data()));
    }
    checkpoint(input.checkpointer());
  }

  @Override
  public void shardEnded(ShardEndedInput input) {
    checkpoint(input.checkpointer());
    print("null");
  }

  @Override
  public void leaseLost(LeaseLostInput input) {
    // The next owner of the lease goes on from the last checkpoint.
  }

  @Override
  public void shutdownRequested(ShutdownRequestedInput input) {
    checkpoint(input.checkpointer());
  }

  private static <B extends AwsClientBuilder<B, C>, C> C connect(B builder) {
    return builder
        .endpointOverride(URI.create(System.getenv("ENDPOINT")))
        .region(Region.US_EAST_1)
        .credentialsProvider(StaticCredentialsProvider.create(AwsBasicCredentials.create("fake", "fake")))
        .build();
  }

  public static void main(String[] arguments) {
    var start = InitialPositionInStreamExtended.newInitialPosition(InitialPositionInStream.TRIM_HORIZON);
    try (var streams = new AmazonDynamoDBStreamsAdapterClient(connect(DynamoDbStreamsClient.builder()), Region.US_EAST_1)) {
      ConfigsBuilder configs = new ConfigsBuilder(
          StreamsSchedulerFactory.createSingleStreamTracker(arguments[0], start),
          "consumer",
          streams,
          connect(DynamoDbAsyncClient.builder()),
          // The library demands this client, but sends it no metrics.
          connect(CloudWatchAsyncClient.builder()),
          "worker",
          Consumer::new);
      LeaseManagementConfig leases = configs.leaseManagementConfig();
      // Otherwise the library asks the metadata address of EC2 what kind of machine this is.
      leases.workerUtilizationAwareAssignmentConfig().disableWorkerMetrics(true);
      StreamsSchedulerFactory.createScheduler(
          configs.checkpointConfig(),
          configs.coordinatorConfig(),
          leases,
          configs.lifecycleConfig(),
          configs.metricsConfig().metricsFactory(new NullMetricsFactory()),
          configs.processorConfig(),
          configs.retrievalConfig().retrievalSpecificConfig(new DynamoDBStreamsPollingConfig(streams)),
          streams).run();
    }
  }
}
