# Defines Flumen::flumen and Flumen::flumen_static.
if(NOT TARGET Flumen::flumen)
  # CMake may find this file through /lib, a link to /usr/lib.
  get_filename_component(_flumen_prefix "${CMAKE_CURRENT_LIST_DIR}" REALPATH)
  get_filename_component(_flumen_prefix "${_flumen_prefix}/../../.." ABSOLUTE)

  add_library(Flumen::flumen SHARED IMPORTED)
  set_target_properties(Flumen::flumen PROPERTIES
    IMPORTED_LOCATION "${_flumen_prefix}/lib/libflumen.so.1"
    INTERFACE_INCLUDE_DIRECTORIES "${_flumen_prefix}/include")

  add_library(Flumen::flumen_static STATIC IMPORTED)
  set_target_properties(Flumen::flumen_static PROPERTIES
    IMPORTED_LOCATION "${_flumen_prefix}/lib/libflumen.a"
    INTERFACE_INCLUDE_DIRECTORIES "${_flumen_prefix}/include"
    INTERFACE_LINK_LIBRARIES "m;pthread;dl")
  unset(_flumen_prefix)
endif()
