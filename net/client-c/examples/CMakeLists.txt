cmake_minimum_required(VERSION 4.4)
project(flumen_examples C CXX)
set(CMAKE_C_STANDARD 23)
set(CMAKE_CXX_STANDARD 23)
find_package(Flumen 0.1.1 REQUIRED)

add_executable(event_loop event_loop.c)
target_link_libraries(event_loop Flumen::flumen)

add_executable(sequencer sequencer.cpp)
target_link_libraries(sequencer Flumen::flumen_static)

add_executable(worker worker.cpp)
target_link_libraries(worker Flumen::flumen)
