# Two shards with `cores = "auto"` get two physical cores of one NUMA node, and keep them.
configure 'shards = 2' 'cache_bytes = "32MiB"' 'cache_prefault = true'
deploy
first="$(thread_cpus -l)"
case "$first" in
'0 2') node=0 others=4-7 ;;
'4 6') node=1 others=0-3 ;;
*) fail "the shards are on CPUs $first" ;;
esac
expect 'the status shows two physical cores' prints "^NUMA node $node: .*\(2 physical cores\)" flumen status
expect 'all other threads avoid those cores' test "$(thread_cpus -L)" = $others
# The threads that fault the caches in run on the other NUMA node.
caches() { grep "prefer:$node .*anon=" "/proc/$(main_pid)/numa_maps"; }
expect 'the caches are in the memory of their shards' eval 'within 20 caches && ! caches | grep " N$((1 - node))="'
for _ in 1 2; do
    must systemctl restart flumen
    expect 'a restart keeps the CPUs' test "$(thread_cpus -l)" = "$first"
done
