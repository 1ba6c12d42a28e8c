"""Spark as a streaming job: `spark_copy.py SERVERS JAVA_SETTINGS_JSON_FILE SOURCE SINK CHECKPOINTS`."""

import json
import sys
from pathlib import Path

from pyspark.sql import SparkSession

servers, settings_file, source, sink, checkpoints = sys.argv[1:]
settings = json.loads(Path(settings_file).read_text()) | {"bootstrap.servers": servers}
options = {f"kafka.{key}": value for key, value in settings.items()}

spark = SparkSession.builder.getOrCreate()
rows = spark.readStream.format("kafka").options(**options, subscribe=source, startingOffsets="earliest").load()
writer = rows.select("value").writeStream.format("kafka").options(**options, topic=sink, checkpointLocation=checkpoints)
writer.start().awaitTermination()
