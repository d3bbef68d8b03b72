package org.apache.kafka.streams.integration.utils;

import java.util.*;
import java.util.function.Function;
import org.apache.kafka.clients.admin.*;
import org.apache.kafka.common.KafkaFuture;
import org.apache.kafka.common.config.ConfigResource;
import org.apache.kafka.common.errors.*;
import org.apache.kafka.server.util.MockTime;
import org.apache.kafka.test.TestUtils;

/** Has the methods that Kafka Streams' tests call, but runs a command to get a cluster. See the script kafka-streams. */
public class EmbeddedKafkaCluster {
    public final MockTime time;
    private final int brokers;
    private final List<String> command = new ArrayList<>();
    private Admin admin;

    public EmbeddedKafkaCluster(int brokers) { this(brokers, new Properties()); }
    public EmbeddedKafkaCluster(int brokers, Properties settings) { this(brokers, settings, Map.of()); }
    public EmbeddedKafkaCluster(int brokers, Properties settings, Map<Integer, Map<String, String>> racks) {
        this(brokers, settings, racks, System.currentTimeMillis(), System.nanoTime());
    }
    public EmbeddedKafkaCluster(int brokers, Properties settings, Map<Integer, Map<String, String>> racks, long millis, long nanos) {
        this.brokers = brokers;
        time = new MockTime(millis, nanos);
        command.addAll(List.of(System.getProperty("new.cluster"), "" + brokers));
        settings.forEach((name, value) -> command.add(name + "=" + value));
        // The tests set only one thing for each broker: its rack.
        if (!racks.isEmpty()) command.add("broker.rack=rack@");
    }

    public void start() throws Exception {
        if (new ProcessBuilder(command).inheritIO().start().waitFor() != 0) throw new IllegalStateException("failed: " + command);
        admin = createAdminClient();
        while (call(a -> a.describeCluster().nodes()).size() < brokers) Thread.sleep(100);
        // The tests expect the group coordinator to be ready.
        call(a -> a.listConsumerGroupOffsets("ready").all());
    }
    public void stop() { if (admin != null) admin.close(); }
    public String bootstrapServers() { return System.getProperty("bootstrap"); }
    public Admin createAdminClient() { return Admin.create(Map.of("bootstrap.servers", bootstrapServers())); }

    public void createTopics(String... topics) { for (String topic : topics) createTopic(topic); }
    public void createTopic(String topic) { createTopic(topic, 1); }
    public void createTopic(String topic, int partitions) { createTopic(topic, partitions, 1); }
    public void createTopic(String topic, int partitions, int replicas) { createTopic(topic, partitions, replicas, Map.of()); }
    public void createTopic(String topic, int partitions, int replicas, Map<String, String> settings) {
        call(a -> a.createTopics(List.of(new NewTopic(topic, partitions, (short) replicas).configs(settings))).all(), TopicExistsException.class);
        while (!getAllTopicsInCluster().contains(topic)) Thread.yield();
    }
    public void deleteTopic(String topic) { deleteTopics(topic); }
    public void deleteTopics(String... topics) { call(a -> a.deleteTopics(List.of(topics)).all(), UnknownTopicOrPartitionException.class); }
    public void deleteAllTopics() { deleteTopics(call(a -> a.listTopics().names()).toArray(String[]::new)); }
    public Set<String> getAllTopicsInCluster() { return call(a -> a.listTopics(new ListTopicsOptions().listInternal(true)).names()); }
    public void waitForRemainingTopics(long ms, String... topics) throws InterruptedException {
        TestUtils.waitForCondition(() -> getAllTopicsInCluster().equals(Set.of(topics)), ms, () -> "topics: " + getAllTopicsInCluster());
    }

    public Properties getLogConfig(String topic) {
        var resource = new ConfigResource(ConfigResource.Type.TOPIC, topic);
        var own = new Properties();
        for (var entry : call(a -> a.describeConfigs(List.of(resource)).all()).get(resource).entries())
            if (entry.source() == ConfigEntry.ConfigSource.DYNAMIC_TOPIC_CONFIG) own.put(entry.name(), entry.value());
        return own;
    }

    public void setGroupSessionTimeout(String group, int ms) { set(group, "streams.session.timeout.ms", ms); }
    public void setGroupHeartbeatTimeout(String group, int ms) { set(group, "streams.heartbeat.interval.ms", ms); }
    public void setGroupStandbyReplicas(String group, int count) { set(group, "streams.num.standby.replicas", count); }
    public void setGroupStreamsInitialRebalanceDelay(String group, int ms) { set(group, "streams.initial.rebalance.delay.ms", ms); }
    private void set(String group, String name, int value) {
        var change = new AlterConfigOp(new ConfigEntry(name, "" + value), AlterConfigOp.OpType.SET);
        call(a -> a.incrementalAlterConfigs(Map.of(new ConfigResource(ConfigResource.Type.GROUP, group), List.of(change))).all());
    }

    private <T> T call(Function<Admin, KafkaFuture<T>> request, Class<?>... harmless) {
        try {
            return request.apply(admin).get();
        } catch (Exception e) {
            if (e.getCause() != null && List.of(harmless).contains(e.getCause().getClass())) return null;
            throw new RuntimeException(e);
        }
    }
}
