"""How often each word was in a log, and the mean of each metric by the minute: from topic to topic, for as long as it
runs. rsyslog fills "log" with lines, and collectd "metrics" with JSON. Stopped or killed, it goes on where it was.

    pip install pyspark==4.3.0
    spark-submit --packages org.apache.spark:spark-sql-kafka-0-10_2.13:4.3.0 streams.py localhost:9092 checkpoints
"""

import sys

from pyspark.sql import SparkSession
from pyspark.sql.functions import avg, window

node, checkpoints = sys.argv[1:]
# Spark's default of 200 partitions is for a cluster. A checkpoint keeps the number that it began with.
spark = SparkSession.builder.appName("streams").config("spark.sql.shuffle.partitions", 2).getOrCreate()


def read(topic):
    source = spark.readStream.format("kafka").option("kafka.bootstrap.servers", node)
    rows = source.option("subscribe", topic).option("startingOffsets", "earliest").load()
    return rows.selectExpr("CAST(value AS STRING)")


def write(rows, topic, mode):
    sink = rows.writeStream.format("kafka").option("kafka.bootstrap.servers", node).option("topic", topic)
    sink.option("checkpointLocation", f"{checkpoints}/{topic}").outputMode(mode).start()


# Each word's newest record has its count.
words = read("log").selectExpr(r"explode(split(lower(value), r'\W+')) AS word").where("word != ''")
counts = words.groupBy("word").count()
write(counts.selectExpr("word AS key", "CAST(count AS STRING) AS value"), "words", "update")

# Each minute is written when the metrics are 10 seconds past it.
COLLECTD = """array<struct<host: string, plugin: string, plugin_instance: string, type: string, type_instance: string,
    time: double, dsnames: array<string>, values: array<double>>>"""
metrics = (
    read("metrics")
    .selectExpr(f"inline(from_json(value, '{COLLECTD}'))")
    .selectExpr(
        "concat_ws('/', host, plugin, plugin_instance, type, type_instance) AS metric",
        "timestamp_seconds(time) AS time",
        "inline(arrays_zip(dsnames, values)) AS (name, value)",
    )
)
minutes = metrics.withWatermark("time", "10 seconds").groupBy(window("time", "1 minute"), "metric", "name")
means = minutes.agg(avg("value").alias("mean"))
write(means.selectExpr("metric AS key", "to_json(struct(window.start, name, mean)) AS value"), "means", "append")

spark.streams.awaitAnyTermination()
